import type { RegistryState } from "#shared/registry/state.ts";
import { COLLECTIONS, recordsOf } from "#shared/registry/tables.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

const LISTED_RECORDS_MAX = 50;

/** Summary of the registry changes after a given log index. */
export interface RecentChanges {
  readonly entries: number;
  /** Created or changed records, such as `zones/hall 3`, or `cluster` for the cluster's settings. */
  readonly records: string[];
  /** Number of changed records omitted from `records`. */
  readonly more: number;
}

export function changesSince(state: Readonly<RegistryState>, index: number): RecentChanges {
  const records = versionOf(state, "cluster") > index ? ["cluster"] : [];
  for (const { name: topic } of COLLECTIONS) {
    for (const [key, { name = key }] of recordsOf(state, topic)) {
      if (versionOf(state, topic, String(key)) > index) records.push(`${topic}/${String(name)}`);
    }
  }
  return {
    entries: Math.max(0, state.index - index),
    records: records.slice(0, LISTED_RECORDS_MAX),
    more: Math.max(0, records.length - LISTED_RECORDS_MAX),
  };
}
