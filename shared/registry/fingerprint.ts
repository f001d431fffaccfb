import { canonicalJson } from "#shared/lib/order.ts";
import { fnv1a52, fnv1a64 } from "#shared/registry/digest.ts";
import type { Touched } from "#shared/registry/reducers/outcome.ts";
import { versionKey, type CommandResult, type RegistryState } from "#shared/registry/state.ts";
import { collectionsAt, isNumbered, recordsOf, type Topic } from "#shared/registry/tables.ts";

// Agents that applied the same entries hold the same state. This is how they notice when they do not: a mark for each
// record, kept up to date change by change, the sum of all marks, and a chain over every answer that was ever given. It
// finds accidents (a defect, a flipped bit, a wrong file put back), not somebody who forges a state to fit.

/** Marks are whole numbers below this, so that the sum of two is exact. */
const MODULUS = 2 ** 52;

/**
 * 16 hex digits that stand for the whole state at its index: equal states give equal text, unequal ones almost surely not. Agents of
 * every version that knows the level give the same.
 */
export function stateHash(state: Readonly<RegistryState>): string {
  const { level, fingerprint, index, term, at, elapsedMs } = state;
  const collections = collectionsAt(level);
  const counters = collections.flatMap(({ counter }) => (counter === null ? [] : [state[counter]]));
  const sizes = collections.map(({ name }) => state[name].size);
  const { sum, chain, marks } = fingerprint;
  const parts = [sum, chain, index, term, at, elapsedMs, ...counters, ...sizes, marks.size];
  return fnv1a64((level === 1 ? parts : [level, ...parts]).join(" "));
}

/** The marks of these records anew, after a command has changed them. Costs as much as they are long. */
export function remark(state: RegistryState, touched: Iterable<Touched>): void {
  const { fingerprint } = state;
  for (const { topic, id } of touched) {
    const key = versionKey(topic, id);
    fingerprint.sum = (fingerprint.sum - (fingerprint.marks.get(key) ?? 0) + MODULUS) % MODULUS;
    const mark = markOf(state, topic, id);
    if (mark === null) {
      fingerprint.marks.delete(key);
    } else {
      fingerprint.marks.set(key, mark);
      fingerprint.sum = (fingerprint.sum + mark) % MODULUS;
    }
  }
}

/** After each entry: what it was and what it was answered. */
export function lengthenChain(state: RegistryState, result: CommandResult | null): void {
  const { fingerprint, index, term, level } = state;
  const answer = level === 1 || result === null || result.ok ? result : result.refusal.kind;
  fingerprint.chain = fnv1a64(`${fingerprint.chain} ${index} ${term} ${canonicalJson(answer)}`);
}

/** All marks anew, for a state that was not made entry by entry. */
export function markAll(state: RegistryState): void {
  state.fingerprint.marks.clear();
  state.fingerprint.sum = 0;
  remark(state, everyRecord(state));
}

/** Every record that has a mark. Members that were removed have one: they never come back. */
export function* everyRecord(state: Readonly<RegistryState>): Generator<Touched> {
  yield { topic: "cluster", op: "set", id: "" };
  yield { topic: "weights", op: "set", id: "" };
  for (const id of state.tombstones.keys()) yield { topic: "members", op: "set", id };
  for (const { name } of collectionsAt(state.level)) {
    for (const id of recordsOf(state, name).keys()) yield { topic: name, op: "set", id: String(id) };
  }
}

/**
 * Looks again at one record after the other, whether it still is what its mark says; memory that was changed behind the reducers' back shows here. Yields
 * the key of one that differs, else null. The state may change between two steps; it ends after as many as there were records.
 */
export function* reviewOf(state: Readonly<RegistryState>): Generator<string | null, void> {
  const { marks } = state.fingerprint;
  for (const key of marks.keys().take(marks.size)) {
    const slash = key.indexOf("/");
    const mark = markOf(state, key.slice(0, slash) as Topic, key.slice(slash + 1));
    yield (mark ?? undefined) === state.fingerprint.marks.get(key) ? null : key;
  }
}

/** Null when there is no such record. */
function markOf(state: Readonly<RegistryState>, topic: Topic, id: string): number | null {
  const record = recordOf(state, topic, id);
  if (record !== null) {
    const key = versionKey(topic, id);
    return fnv1a52(`${key} ${state.versions.get(key) ?? 0} ${canonicalJson(record)}`);
  }
  const removedAt = topic === "members" ? state.tombstones.get(id) : undefined;
  return removedAt === undefined ? null : fnv1a52(`removed/${id} ${removedAt}`);
}

function recordOf(state: Readonly<RegistryState>, topic: Topic, id: string): object | null {
  if (topic === "cluster") return state.cluster;
  if (topic === "weights") return state.topicVersions.weights === 0 ? null : state.weights;
  return recordsOf(state, topic).get(isNumbered(topic) ? Number(id) : id) ?? null;
}
