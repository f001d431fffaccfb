import type { EpochMs } from "#shared/lib/time.ts";
import type { Touched } from "#shared/registry/reducers/result-types.ts";
import { versionKey, type RegistryState } from "./state.ts";
import type { Topic } from "./tables.ts";

/**
 * Returns the log index of a record's last change (0 if it does not exist) or, without an ID, of the topic's. All
 * dialects use it for ETag and If-Match.
 */
export function versionOf(state: Readonly<RegistryState>, topic: Topic, id = ""): number {
  const record = state.versions.get(versionKey(topic, id));
  return record ?? (id === "" ? state.topicVersions[topic] : 0);
}

export function updateRecordVersions(state: RegistryState, touched: readonly Touched[]): void {
  for (const { topic, op, id } of touched) {
    state.topicVersions[topic] = state.index;
    if (op === "set") state.versions.set(versionKey(topic, id), state.index);
    else state.versions.delete(versionKey(topic, id));
  }
}

/** Member and cluster records need `changedAt` because some changes clear their other timestamps. */
export function updateChangedAt(state: RegistryState, touched: readonly Touched[], changedAt: EpochMs): void {
  for (const { topic, id } of touched) {
    const member = topic === "members" ? state.members.get(id) : undefined;
    if (member !== undefined) state.members.set(id, { ...member, changedAt });
    if (topic === "cluster" && state.cluster !== null) state.cluster = { ...state.cluster, changedAt };
  }
}
