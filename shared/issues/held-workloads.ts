import { cliNameOrId, formatNameList } from "#shared/lib/human-readable-format.ts";
import { awaitedReferences, markedInstances } from "#shared/registry/queries/awaited-data.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { groupHoldOf, holdOf } from "#shared/registry/queries/held-workloads.ts";
import { isStandalone } from "#shared/registry/queries/instances.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

import type { DetectedIssue, IssueContext } from "./rule-types.ts";

// What a recovered cluster does not start. instance-availability.ts reports an instance's own lost disks.

export function heldWorkloadIssues(context: IssueContext): DetectedIssue[] {
  return [...rehearsalIssues(context), ...waitIssues(context)];
}

function rehearsalIssues({ registry }: IssueContext): DetectedIssue[] {
  if (!isRehearsal(registry)) return [];
  const groups = [...registry.scalingGroups.values()].filter(
    (one) => groupHoldOf(registry, one)?.needsStart === true,
  );
  const instances = [...registry.instances.values()].filter(
    (one) => isStandalone(one) && one.wanted === "up" && holdOf(registry, one)?.needsStart === true,
  );
  const stopped = [...groups, ...instances].map(({ name }) => name);
  return [
    {
      kind: "rehearsal",
      subject: registry.cluster?.name ?? "",
      hosts: [],
      since: registry.cluster?.recoveredAt ?? null,
      summary: `This cluster is a rehearsal${stopped.length === 0 ? "" : `; not started: ${formatNameList(stopped)}`}`,
      meaning:
        "It takes no backups, and cannot become the real cluster. A workload that you start has the original's secrets.",
      remedy: "Start a workload with `muster scaling-groups start NAME`, or:",
      command: "muster instances start NAME",
    },
  ];
}

function waitIssues({ registry }: IssueContext): DetectedIssue[] {
  const waits = new Map<string, { name: string; isGroup: boolean; missing: Set<string> }>();
  for (const instance of markedInstances(registry)) {
    const missing = awaitedReferences(registry, instance);
    if (instance.wanted !== "up" || missing.length === 0 || holdOf(registry, instance)?.needsStart) continue;
    const group = registry.scalingGroups.get(groupNodeOf(registry, instance.uuid)?.cluster ?? "");
    const id = group?.id ?? instance.uuid;
    const wait = waits.get(id) ?? { name: (group ?? instance).name, isGroup: !!group, missing: new Set() };
    for (const one of missing) wait.missing.add(one);
    waits.set(id, wait);
  }
  return [...waits].map(([id, { name, isGroup, missing }]) => ({
    kind: "workload_awaits_data",
    subject: name,
    hosts: [],
    since: registry.cluster?.recoveredAt ?? null,
    summary: `${isGroup ? "Scaling group" : "Instance"} ${name} waits for ${formatNameList([...missing])}`,
    meaning: "After a recovery, a workload starts by itself once the data that it uses is back.",
    remedy: `Restore that data. To go on without it, run \`muster ${isGroup ? "scaling-groups" : "instances"} start ${cliNameOrId(name, id)} --without-data\`. To see what is lost:`,
    command: "muster status",
  }));
}
