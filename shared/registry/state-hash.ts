import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { hashedText } from "./config-version-differences.ts";
import { fnv1a52, fnv1a64 } from "./fnv-hash.ts";
import type { ConfigVersion } from "#shared/registry/records/database-config.ts";
import type { Touched } from "#shared/registry/reducers/result-types.ts";
import { versionKey, type CommandResult, type RegistryState } from "./state.ts";
import { COLLECTIONS, recordAt, recordsOf, type Topic } from "./tables.ts";
import { frozenRules } from "#shared/registry/frozen/frozen-rules.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";

// Detects divergence between agents that applied the same entries, using an incrementally updated hash per record, the
// sum of these hashes, and a hash chain over all command results. It catches accidents (bugs, bit flips, a wrongly
// restored file), not deliberate forgery.

/** Record hashes are integers below this modulus, so that adding two is exact. */
const MODULUS = 2 ** 52;

/** Returns a hash of the whole state as 16 hex digits. Identical across all versions that support the rules level. */
export function stateHash(state: Readonly<RegistryState>): string {
  const { level, fingerprint, index, term, at, elapsedMs } = state;
  if (level < SUPPORTED_LEVEL) return frozenRules().stateHash(state);
  const counters = COLLECTIONS.flatMap(({ counter }) => (counter === null ? [] : [state[counter]]));
  const sizes = COLLECTIONS.map(({ property }) => state[property].size);
  const { sum, chain, recordHashes } = fingerprint;
  const parts = [sum, chain, index, term, at, elapsedMs, ...counters, ...sizes, recordHashes.size];
  return fnv1a64([level, ...parts].join(" "));
}

/** Recomputes the hashes of changed records, in time proportional to their size. */
export function rehashRecords(state: RegistryState, touched: Iterable<Touched>): void {
  const { fingerprint } = state;
  for (const { topic, id } of touched) {
    const key = versionKey(topic, id);
    fingerprint.sum = (fingerprint.sum - (fingerprint.recordHashes.get(key) ?? 0) + MODULUS) % MODULUS;
    const hash = recordHash(state, topic, id, key);
    if (hash === null) {
      fingerprint.recordHashes.delete(key);
    } else {
      fingerprint.recordHashes.set(key, hash);
      fingerprint.sum = (fingerprint.sum + hash) % MODULUS;
    }
  }
}

export function extendResultChain(state: RegistryState, result: CommandResult | null): void {
  const { fingerprint, index, term } = state;
  const response = result === null || result.ok ? result : result.refusal.kind;
  fingerprint.chain = fnv1a64(`${fingerprint.chain} ${index} ${term} ${canonicalJson(response)}`);
}

/** Recomputes all record hashes, for a state that was not built by applying entries. */
export function rehashAll(state: RegistryState): void {
  state.fingerprint.recordHashes.clear();
  state.fingerprint.sum = 0;
  rehashRecords(state, everyRecord(state));
}

/** Yields every hashed record, including the permanent tombstones of removed members. */
export function* everyRecord(state: Readonly<RegistryState>): Generator<Touched> {
  yield { topic: "cluster", op: "set", id: "" };
  yield { topic: "weights", op: "set", id: "" };
  for (const id of state.tombstones.keys()) yield { topic: "members", op: "set", id };
  for (const { name } of COLLECTIONS) {
    for (const id of recordsOf(state, name).keys()) yield { topic: name, op: "set", id: String(id) };
  }
}

/**
 * Checks each record against its hash to detect changes made outside the reducers. Yields the key of a corrupt record,
 * else null. The state may change between steps; the scan is bounded by the initial record count.
 */
export function* scrubRecords(state: Readonly<RegistryState>): Generator<string | null, void> {
  if (state.level < SUPPORTED_LEVEL) return yield* frozenRules().scrubRecords(state);
  const { recordHashes } = state.fingerprint;
  for (const key of recordHashes.keys().take(recordHashes.size)) {
    const slash = key.indexOf("/");
    const hash = recordHash(state, key.slice(0, slash) as Topic, key.slice(slash + 1), key, true);
    yield (hash ?? undefined) === state.fingerprint.recordHashes.get(key) ? null : key;
  }
}

function recordHash(
  state: Readonly<RegistryState>,
  topic: Topic,
  id: string,
  key: string,
  isScrub = false,
): number | null {
  const record = recordOf(state, topic, id);
  if (record !== null) {
    const text =
      topic === "configVersions" ? hashedText(record as ConfigVersion, isScrub) : canonicalJson(record);
    return fnv1a52(`${key} ${state.versions.get(key) ?? 0} `, text);
  }
  const removedAt = topic === "members" ? state.tombstones.get(id) : undefined;
  return removedAt === undefined ? null : fnv1a52(`removed/${id} ${removedAt}`);
}

function recordOf(state: Readonly<RegistryState>, topic: Topic, id: string): object | null {
  if (topic === "cluster") return state.cluster;
  if (topic === "weights") return state.topicVersions.weights === 0 ? null : state.weights;
  return recordAt(state, topic, id) ?? null;
}
