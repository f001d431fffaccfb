import type { EpochMs } from "#shared/lib/time.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { JOB_PART_REASON_CHARS_MAX, JOB_PARTS_MAX } from "#shared/registry/limits.ts";
import { assignedHostOf } from "./instances.ts";
import { nameOf } from "./members.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { JobStep, JobTime } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { GROUP_NODES_TOPIC, SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { groupWaitOf } from "./reconciled-groups.ts";

type State = Readonly<Pick<RegistryState, "scalingGroups" | "groupNodes" | "instances" | "members">>;

/** A group node that a job step waited for, and when the wait ended. */
interface NodeWait extends Pick<JobTime, "do" | "on" | "host" | "former" | "error"> {
  readonly overAt: EpochMs;
}

/** Returns the failed and the slowest group nodes that a step waited for after `since`. Omits deleted nodes. */
export function nodeWaitsOf(
  state: State,
  step: JobStep,
  { since, at }: { readonly since: number; readonly at: EpochMs },
): readonly NodeWait[] {
  return awaitedNodes(state, step)
    .map((node): NodeWait & { readonly id: string } => {
      const { id, name, work, status, reason, updatedAt, initAt } = node;
      const isHealthy = work === null && status !== "error";
      const instance = state.instances.get(node.instance);
      const peer = instance === undefined ? null : assignedHostOf(instance);
      const { former = null, createdAt = 0 } = instance ?? {};
      const hasMoved = former !== null && former !== peer && createdAt >= since;
      return {
        id,
        do: "node",
        on: name,
        ...(peer === null ? {} : { host: nameOf(state, peer) }),
        ...(hasMoved ? { former: nameOf(state, former) } : {}),
        ...(isHealthy ? {} : { error: { kind: "elastic_refused", facts: { reason: truncate(reason) } } }),
        overAt: work === null ? (updatedAt ?? initAt) : at,
      };
    })
    .filter(({ overAt }) => overAt >= since)
    .sort(
      (a, b) =>
        Number(b.error !== undefined) - Number(a.error !== undefined) ||
        b.overAt - a.overAt ||
        byText(a.id, b.id),
    )
    .slice(0, JOB_PARTS_MAX)
    .map(({ id: _id, ...part }) => part);
}

function awaitedNodes(state: State, step: JobStep): readonly GroupNode[] {
  if (step.do === "until") return step.conditions.flatMap(({ topic, id }) => nodesAt(state, topic, id));
  const order = groupWaitOf(step);
  return order === null ? [] : [...state.groupNodes.values()].filter(({ action }) => action === order.action);
}

function nodesAt({ scalingGroups, groupNodes }: State, topic: string, id: string): readonly GroupNode[] {
  const node = topic === GROUP_NODES_TOPIC ? groupNodes.get(id) : undefined;
  if (node !== undefined) return [node];
  const cluster = topic === SCALING_GROUPS_TOPIC ? scalingGroups.get(id) : undefined;
  const action = cluster?.action ?? null;
  if (action === null) return [];
  return [...groupNodes.values()].filter((one) => one.cluster === id && one.action === action);
}

function truncate(reason: string): string {
  return reason.slice(0, JOB_PART_REASON_CHARS_MAX).toWellFormed();
}
