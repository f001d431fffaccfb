import { Type, type Static } from "typebox";

import type { ReplicaSet } from "#shared/registry/records/replica-set.ts";

import { NotAcceptable } from "./errors.ts";

// Translates persistence and eviction settings between Redis Enterprise fields and Redis options.

type Cfg = Readonly<Record<string, unknown>>;

const SNAPSHOTS_MAX = 16;
const EVICTION = [
  "volatile-lru",
  "volatile-ttl",
  "volatile-random",
  "volatile-lfu",
  "allkeys-lru",
  "allkeys-random",
  "allkeys-lfu",
  "noeviction",
] as const;
const SYNCS = { "appendfsync-every-sec": "everysec", "appendfsync-always": "always" } as const;

const SnapshotPolicy = Type.Array(
  Type.Object({
    secs: Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 }),
    writes: Type.Integer({ minimum: 1, maximum: 2 ** 31 - 1 }),
  }),
  { maxItems: SNAPSHOTS_MAX },
);
const Persistence = Type.Enum(["disabled", "snapshot", "aof"]);

export const STORAGE_FIELDS = {
  data_persistence: Persistence,
  aof_policy: Type.Enum(["appendfsync-every-sec", "appendfsync-always"]),
  snapshot_policy: SnapshotPolicy,
  eviction_policy: Type.Enum([...EVICTION]),
};
/** `persistence` is redisctl's name for `data_persistence`. */
export const STORAGE_REQUEST_FIELDS = { ...STORAGE_FIELDS, persistence: Persistence };

type StorageSettings = Partial<Static<Type.TObject<typeof STORAGE_FIELDS>>>;
type StorageRequest = Partial<Static<Type.TObject<typeof STORAGE_REQUEST_FIELDS>>>;

/** Returns the Redis options for the fields that the request sets. Throws `NotAcceptable`. */
export function toRedisOptions(requested: StorageRequest, before: Cfg = {}): Record<string, unknown> {
  const { data_persistence, persistence, aof_policy, snapshot_policy, eviction_policy } = requested;
  if (data_persistence !== undefined && persistence !== undefined && data_persistence !== persistence)
    throw invalidPersistence("persistence", "must be the same as data_persistence");
  const known = storageSettingsOf(before);
  const mode = data_persistence ?? persistence;
  const policy = snapshot_policy ?? known.snapshot_policy ?? [];
  if (mode === "snapshot" && policy.length === 0)
    throw invalidPersistence(
      "snapshot_policy",
      'is required for snapshot persistence, for example [{"secs": 3600, "writes": 1}]',
    );
  // The policy of an inactive persistence mode has no effect, as in Redis Enterprise.
  const effectiveMode = mode ?? known.data_persistence;
  const save = policy.map(({ secs, writes }) => `${secs} ${writes}`).join(" ");
  return {
    ...(mode === undefined ? {} : { appendonly: mode === "aof" ? "yes" : "no" }),
    ...(mode === undefined && snapshot_policy === undefined
      ? {}
      : { save: effectiveMode === "snapshot" ? save : "" }),
    ...(aof_policy === undefined ? {} : { appendfsync: SYNCS[aof_policy] }),
    ...(eviction_policy === undefined ? {} : { "maxmemory-policy": eviction_policy }),
  };
}

/** Derives the API settings from Redis options. The agent defaults to AOF, and `safe` durability forces it. */
export function storageSettingsOf(
  cfg: Cfg,
  durability?: ReplicaSet["promise"],
): StorageSettings & Required<Pick<StorageSettings, "data_persistence" | "eviction_policy">> {
  const option = (name: string): string | undefined => {
    const [, value] = Object.entries(cfg).find(([one]) => one.toLowerCase() === name) ?? [];
    if (typeof value === "boolean") return value ? "yes" : "no";
    return typeof value === "string" || typeof value === "number" ? String(value) : undefined;
  };
  const eviction_policy = EVICTION.find((one) => one === option("maxmemory-policy")) ?? "noeviction";
  if (durability === "safe" || option("appendonly") !== "no") {
    const always = durability === "safe" || option("appendfsync") === "always";
    return {
      data_persistence: "aof",
      aof_policy: always ? "appendfsync-always" : "appendfsync-every-sec",
      eviction_policy,
    };
  }
  const save = option("save");
  if (save === "") return { data_persistence: "disabled", eviction_policy };
  const numbers = (save ?? "").split(/\s+/).map(Number);
  const snapshot_policy = numbers.flatMap((secs, i) =>
    i % 2 === 0 && secs > 0 ? [{ secs, writes: numbers[i + 1] ?? 1 }] : [],
  );
  return {
    data_persistence: "snapshot",
    ...(snapshot_policy.length === 0 ? {} : { snapshot_policy }),
    eviction_policy,
  };
}

function invalidPersistence(field: string, rule: string): NotAcceptable {
  return new NotAcceptable("invalid_data_persistence", { field, rule });
}
