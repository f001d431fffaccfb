import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { awaitedReferences, awaitsDisks, markedInstances, wasRecovered } from "./awaited-data.ts";
import { runOwnerOf } from "./instance-owners.ts";
import { groupNodeOf, nodesOfCluster } from "./scaling-groups.ts";

// Why a recovered cluster does not start a workload. A hold prevents starts, and stops nothing that runs.

type State = Readonly<RegistryState>;

export interface Hold {
  /** Whether the workload is in a rehearsal, and has not been started by name. */
  readonly needsStart: boolean;
  /** Describes the data that is not back yet. */
  readonly missing: readonly string[];
}

/**
 * Returns what keeps an instance from starting, or null. A `before_release` is held like its workload. Any other run
 * gets its instance only once its data is back, and in a rehearsal only on request.
 */
export function holdOf(state: State, instance: Instance): Hold | null {
  if (!wasRecovered(state)) return null;
  const owner = runOwnerOf(instance);
  if (owner !== undefined && owner.kind !== "release") return null;
  const workload = owner && (state.scalingGroups.get(owner.id) ?? state.instances.get(owner.id));
  if (workload !== undefined)
    return "uuid" in workload ? holdOf(state, workload) : groupHoldOf(state, workload);
  const group = groupNodeOf(state, instance.uuid)?.cluster ?? "";
  const needsStart = !isStarted(state, instance.uuid) && !isStarted(state, group);
  return holdFrom(needsStart, missingFor(state, instance));
}

/**
 * Returns why a group's instances must not be created, replaced or removed, or null. Disks that `recover` gives up are
 * not waited for, and a group may always shrink to nothing.
 */
export function groupHoldOf(state: State, { id, desired }: ScalingGroup): Hold | null {
  if (desired === 0 || !wasRecovered(state)) return null;
  const missing = nodesOfCluster(state, id).flatMap(({ instance: uuid, due }) => {
    const instance = state.instances.get(uuid);
    if (instance === undefined) return [];
    return due === "replace" ? awaitedReferences(state, instance) : missingFor(state, instance);
  });
  return holdFrom(!isStarted(state, id), missing);
}

/** Returns the instances whose data is back, and which still have their mark. */
export function endedWaits(state: State): Instance[] {
  return markedInstances(state).filter((one) => missingFor(state, one).length === 0);
}

/** Describes a hold, phrased to follow the workload's name. */
export function describeHold({ needsStart, missing }: Hold): string {
  const reasons = [
    ...(needsStart ? ["stays stopped in this rehearsal until it is started by name"] : []),
    ...(missing.length > 0 ? [`waits for ${formatNameList(missing)}`] : []),
  ];
  return reasons.join(", and ");
}

function missingFor(state: State, instance: Instance): readonly string[] {
  const own = awaitsDisks(state, instance) ? [`the disks of ${instance.name}`] : [];
  return [...own, ...awaitedReferences(state, instance)];
}

function isStarted({ cluster }: State, id: string): boolean {
  return cluster?.rehearsal?.started.includes(id) ?? true;
}

function holdFrom(needsStart: boolean, missing: readonly string[]): Hold | null {
  return needsStart || missing.length > 0 ? { needsStart, missing: [...new Set(missing)] } : null;
}
