import { epochMs } from "#shared/lib/time.ts";
import type { RegistryState } from "./state.ts";
import { COLLECTIONS, TOPICS, type Collections, type Counters } from "./tables.ts";
import { IndexedMap } from "#shared/lib/indexed-map.ts";
import { SUPPORTED_LEVEL } from "./rules-level.ts";

export function emptyState(): RegistryState {
  const collections = COLLECTIONS.map(({ property }) => [property, new IndexedMap()]);
  const counters = COLLECTIONS.flatMap(({ counter }) => (counter === null ? [] : [[counter, 1]]));
  return {
    level: SUPPORTED_LEVEL,
    index: 0,
    term: 0,
    at: epochMs(0),
    elapsedMs: 0,
    cluster: null,
    weights: {},
    ...(Object.fromEntries(collections) as Collections),
    ...(Object.fromEntries(counters) as Counters),
    tombstones: new Map(),
    sessions: new Map(),
    keys: new Map(),
    versions: new Map(),
    topicVersions: Object.fromEntries(TOPICS.map((topic) => [topic, 0])) as RegistryState["topicVersions"],
    fingerprint: { recordHashes: new Map(), sum: 0, chain: "" },
  };
}
