import { mapProfileValues, mapValues, type MapValue } from "#shared/model/workload-values.ts";
import type { Profile } from "#shared/registry/records/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { recordsOf, SCALING_GROUPS_TOPIC, type AnyRecord } from "#shared/registry/tables.ts";
import type { GroupRelease } from "#shared/registry/records/group-release.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Task } from "#shared/registry/records/task.ts";

const inProfile = <T extends Pick<Profile, "spec">>(profile: T, map: MapValue): T => ({
  ...profile,
  spec: mapProfileValues(profile.spec, map),
});

/** Where the records of each table hold workloads' values. A job's steps hold some too, until they have run. */
const MAPPERS = {
  profiles: inProfile,
  releases: (one: GroupRelease, map: MapValue) => ({ ...one, profile: inProfile(one.profile, map) }),
  [SCALING_GROUPS_TOPIC]: (one: ScalingGroup, map: MapValue) =>
    one.previous === undefined ? one : { ...one, previous: inProfile(one.previous, map) },
  tasks: (one: Task, map: MapValue) => ({ ...one, template: mapValues(one.template, map) }),
  instances: mapValues,
};

export type ValueTopic = keyof typeof MAPPERS;
export const VALUE_TOPICS = Object.keys(MAPPERS) as ValueTopic[];

export function mapStoredValues(topic: ValueTopic, record: AnyRecord, map: MapValue): AnyRecord {
  return (MAPPERS[topic] as (record: never, map: MapValue) => AnyRecord)(record as never, map);
}

/** Returns a record's values, in the order in which `mapStoredValues` visits them. */
export function storedValuesOf(topic: ValueTopic, record: AnyRecord): readonly string[] {
  const values: string[] = [];
  mapStoredValues(topic, record, (value) => (values.push(value), value));
  return values;
}

/** Yields every record that can hold values. */
export function* valueHolders(state: Readonly<RegistryState>) {
  for (const topic of VALUE_TOPICS)
    for (const [id, record] of recordsOf(state, topic)) yield { topic, id: String(id), record };
}
