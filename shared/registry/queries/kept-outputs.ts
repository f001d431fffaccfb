import { defineIndex } from "#shared/lib/indexed-map.ts";
import {
  KEPT_OUTPUT_MS,
  KEPT_OUTPUTS_MAX,
  type KeptOutput,
  type OutputOwner,
} from "#shared/model/kept-output.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { nodeIdOf, runOwnerOf } from "./instance-owners.ts";
import { deterministicId, nodesOfCluster } from "./scaling-groups.ts";

// Whose the output of an instance is, and how long its host keeps it after the instance is gone.

type State = Readonly<RegistryState>;

/** Returns null for the instance of a user's command, whose output is not kept. */
export function outputOwnerOf(state: State, instance: Instance): OutputOwner | null {
  const { uuid, name } = instance;
  const owner = runOwnerOf(instance);
  if (owner?.kind === "group") return null;
  if (owner !== undefined)
    return { kind: owner.kind === "release" ? owner.workload : owner.kind, id: owner.id, name: owner.name };
  const group = groupOf(state, instance);
  return group === undefined
    ? { kind: "instance", id: uuid, name }
    : { kind: "group", id: group.id, name: group.name };
}

/** A group forgets a node at once if its host is down. The node's ID then still proves which group has made it. */
function groupOf({ groupNodes, scalingGroups }: State, instance: Instance): ScalingGroup | undefined {
  const id = nodeIdOf(instance);
  if (id === undefined) return undefined;
  const node = groupNodes.get(id);
  if (node !== undefined) return scalingGroups.get(node.cluster ?? "");
  const hasMade = (group: ScalingGroup): boolean =>
    Array.from({ length: group.nextIndex }).some(
      (_, index) => deterministicId("node", group.id, index) === id,
    );
  return scalingGroups.values().find((group) => instance.name.startsWith(`${group.name}-`) && hasMade(group));
}

const instancesByHolder = defineIndex((one: Instance) => {
  const owner = runOwnerOf(one);
  return [owner?.kind === "release" ? owner.id : nodeIdOf(one)];
});

/** Returns a group's instances, including those that it is replacing, and those of its `before_release`. */
export function instancesWithOutputOf(state: State, { id }: Pick<ScalingGroup, "id">): Instance[] {
  const holders = [id, ...nodesOfCluster(state, id).map((node) => node.id)];
  return holders.flatMap((holder) => [...instancesByHolder(state.instances).get(holder)]);
}

export function ownerExists(state: State, { kind, id }: OutputOwner): boolean {
  const tables = { group: state.scalingGroups, instance: state.instances, task: state.tasks };
  return tables[kind].has(id);
}

/** Whether the workload has been deleted. Its output is then no longer served, and soon erased. */
export function isOrphaned(state: State, { owner, hasSeenOwner }: KeptOutput): boolean {
  return hasSeenOwner && !ownerExists(state, owner);
}

/** Returns the UUIDs of the instances whose output does not expire with time, and is the last to make room. */
function pinnedOutputs({ releases, runs }: State, nowMs: number): ReadonlySet<string> {
  const culprits = releases
    .values()
    .flatMap(({ failedInstance, endedAt }) =>
      failedInstance && nowMs - (endedAt ?? 0) < KEPT_OUTPUT_MS ? [failedInstance.uuid] : [],
    );
  const lastRuns = runs
    .values()
    .flatMap(({ owner, instance }) => (owner.kind === "task" && instance ? [instance.uuid] : []));
  return new Set([...culprits, ...lastRuns]);
}

/** Selects what a host erases because its owner is gone or its time is over. `state` must be current. */
export function expiredOutputs(state: State, all: readonly KeptOutput[], nowMs: number): KeptOutput[] {
  const pinned = pinnedOutputs(state, nowMs);
  return all.filter(
    (one) => isOrphaned(state, one) || (nowMs - one.keptAt >= KEPT_OUTPUT_MS && !pinned.has(one.uuid)),
  );
}

/** Selects what a host erases to keep its limits: the oldest outputs of the owner that uses the most. */
export function excessOutputs(
  state: State,
  all: readonly KeptOutput[],
  nowMs: number,
  limits = KEPT_OUTPUTS_MAX,
): KeptOutput[] {
  let [count, bytes] = [all.length, all.reduce((sum, one) => sum + one.bytes, 0)];
  const fits = (): boolean => count <= limits.count && bytes <= limits.bytes;
  if (fits()) return [];
  const pinned = pinnedOutputs(state, nowMs);
  // An output's rank is the share of the limits that it and its owner's newer outputs take.
  const shares = new Map<string, number>();
  const ranked = all
    .toSorted((a, b) => b.keptAt - a.keptAt)
    .map((output) => {
      const own = Math.max(1 / limits.count, output.bytes / limits.bytes);
      const share = (shares.get(output.owner.id) ?? 0) + own;
      shares.set(output.owner.id, share);
      return { output, share, isPinned: Number(pinned.has(output.uuid)) };
    })
    .toSorted((a, b) => a.isPinned - b.isPinned || b.share - a.share || a.output.keptAt - b.output.keptAt);
  const excess: KeptOutput[] = [];
  for (const { output } of ranked) {
    if (fits()) break;
    excess.push(output);
    [count, bytes] = [count - 1, bytes - output.bytes];
  }
  return excess;
}
