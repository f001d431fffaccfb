import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { OutdatedSecrets } from "#shared/model/instance-reports.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

import { restart, restartGroup } from "./remedies.ts";
import type { DetectedIssue } from "./rule-types.ts";

interface OutdatedInstance extends OutdatedSecrets {
  readonly instance: Instance;
  readonly host: string;
}

/**
 * Reports the instances that run with a replaced secret or database password: one issue per reconciled scaling group,
 * and one per other instance. `isIncluded` selects among the instances.
 */
export function outdatedSecretIssues(
  view: ClusterView,
  isIncluded: (instance: Instance) => boolean = () => true,
): DetectedIssue[] {
  const { registry } = view;
  const found = outdatedInstances(view).filter(({ instance }) => isIncluded(instance));
  const byOwner = Map.groupBy(found, ({ instance }) => {
    const group = registry.scalingGroups.get(groupNodeOf(registry, instance.uuid)?.cluster ?? "");
    return isReconciled(group) ? group : instance;
  });
  return [...byOwner].map(([owner, all]) => {
    const names = formatNameList(all.map(({ instance }) => instance.name));
    const isGroup = "desiredState" in owner;
    const who = `${all.length === 1 ? "Instance" : "Instances"} ${names}${isGroup ? ` of scaling group ${owner.name}` : ""}`;
    return {
      kind: "instance_secret_outdated",
      subject: owner.name,
      hosts: distinct(all.map(({ host }) => host)),
      since: null,
      summary: `${who} ${all.length === 1 ? "runs" : "run"} with ${describeValues(all)}`,
      meaning: "An instance keeps the values that it started with, which may no longer be accepted.",
      ...(isGroup
        ? { remedy: "Restart the group in batches:", ...restartGroup({ name: owner.name, uuid: owner.id }) }
        : { remedy: "Restart the instance:", ...restart(owner) }),
    };
  });
}

function outdatedInstances(view: ClusterView): OutdatedInstance[] {
  return membersByUid(view.registry)
    .flatMap(({ peer, name: host }) =>
      (liveReportOf(view, peer)?.instances?.instances ?? []).flatMap(({ uuid, outdated }) => {
        const instance = view.registry.instances.get(uuid);
        const isRunning = instance?.host === peer && instance.wanted === "up" && !instance.deleting;
        return isRunning && outdated !== undefined ? [{ instance, host, ...outdated }] : [];
      }),
    )
    .toSorted((a, b) => byText(a.instance.name, b.instance.name));
}

function describeValues(all: readonly OutdatedSecrets[]): string {
  const phrase = (what: string, of: string, names: readonly string[]) => {
    if (names.length === 0) return [];
    const subject = names.length === 1 ? `an outdated ${what} of ${of}` : `outdated ${what}s of ${of}s`;
    return `${subject} ${formatNameList(names)}`;
  };
  return [
    phrase("value", "secret", distinct(all.flatMap(({ secrets }) => secrets))),
    phrase("password", "database", distinct(all.flatMap(({ databases }) => databases))),
  ]
    .flat()
    .join(" and ");
}

const distinct = (names: readonly string[]): string[] => [...new Set(names)].toSorted(byText);
