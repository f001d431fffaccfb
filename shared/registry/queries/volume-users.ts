import { Value } from "typebox/value";

import { byText } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { isRecord } from "#shared/lib/json.ts";
import { VolumeUses } from "#shared/model/volume-mounts.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isStandalone } from "./instances.ts";
import { groupNodeOf } from "./scaling-groups.ts";
import { tasksUsing, usersOf, volumesIn } from "./volumes.ts";

type State = Readonly<RegistryState>;

/** Returns the `volumes` of a group's desired release. */
function volumeUsesOfGroup({ profiles }: State, { profile }: Pick<ScalingGroup, "profile">): VolumeUses {
  const { properties } = profiles.get(profile)?.spec ?? {};
  const uses = isRecord(properties) ? properties["volumes"] : undefined;
  return uses !== undefined && Value.Check(VolumeUses, uses) ? uses : {};
}

/** Returns the names of the scaling groups, standalone instances and tasks that mount a volume, whether or not they run. */
export function workloadsUsing(state: State, volume: Volume): string[] {
  const ofInstances = usersOf(state, volume).flatMap((one) => {
    const group = state.scalingGroups.get(groupNodeOf(state, one.uuid)?.cluster ?? "");
    return group?.name ?? (isStandalone(one) ? one.name : []);
  });
  const groups = [...(volume.name === undefined ? [] : state.scalingGroups.values())].filter((group) =>
    volumesIn(state, volumeUsesOfGroup(state, group)).some(({ id }) => id === volume.id),
  );
  const others = [...groups, ...tasksUsing(state, volume)].map(({ name }) => name);
  return [...new Set([...ofInstances, ...others])].toSorted(byText);
}

/** Returns why a volume cannot be deleted, or null if it can. */
export function whyUndeletable(state: State, volume: Volume): string | null {
  const workloads = workloadsUsing(state, volume);
  const users = workloads.length > 0 ? workloads : usersOf(state, volume).map(({ name }) => name);
  return users.length > 0 ? `it is mounted by ${formatNameList(users)}` : null;
}
