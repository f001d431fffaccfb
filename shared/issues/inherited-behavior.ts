import { byText } from "#shared/lib/canonical-json.ts";
import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import { SCRIPTED_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import type { BehaviorField } from "#shared/registry/records/desired-state.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import type { DetectedIssue } from "./rule-types.ts";

/** What each inherited value means, and the flag that selects the default instead. */
const FIELDS: Readonly<Record<BehaviorField, { readonly effect: string; readonly flag: string }>> = {
  exclusive: { effect: "A host without quorum stops its instances.", flag: "--no-exclusive" },
  restart: { effect: "An instance that exits with 0 stays down.", flag: "--restart always" },
  auto_replace: { effect: "An unhealthy instance is not replaced.", flag: "--auto-replace" },
};

/** Advises of each scaling group that keeps behavior of 0.4.0 which its operator has not chosen. */
export function inheritedBehaviorIssues({ scalingGroups }: Readonly<RegistryState>): DetectedIssue[] {
  const issues = scalingGroups.values().flatMap(({ id, name, desiredState }): DetectedIssue[] => {
    const fields = desiredState?.inherited ?? [];
    if (fields.length === 0) return [];
    const values = fields.map((field) => `${field}: ${SCRIPTED_BEHAVIOR[field]}`);
    return [
      {
        kind: "elastic_inherited_behavior",
        subject: name,
        hosts: [],
        since: null,
        summary: `Scaling group ${name} keeps its behavior from 0.4.0`,
        meaning: fields.map((field) => FIELDS[field].effect).join(" "),
        remedy: `To keep it, add ${formatNameList(values.map((value) => `\`${value}\``))} to its manifest. To get a new group's defaults, which may restart or replace instances:`,
        command: `muster scaling-groups update ${cliNameOrId(name, id)} ${fields.map((field) => FIELDS[field].flag).join(" ")}`,
      },
    ];
  });
  return [...issues].toSorted((a, b) => byText(a.subject, b.subject));
}
