import { Type, type Static } from "typebox";

import { VCLOCK_COMPARATOR, OFFSET_COMPARATOR, type PositionComparator } from "./replication-positions.ts";

export const EngineKind = Type.Enum(["tarantool", "redis"]);
export type EngineKind = Static<typeof EngineKind>;

/** Engine properties that cluster logic depends on. The drivers are in agent/databases/engines/supported-engines.ts. */
interface EngineKindTraits {
  readonly comparator: PositionComparator;
  /** Unit of the engine's replication positions. */
  readonly unit: "bytes" | "changes";
  /** Whether the engine supports quorum writes itself. Otherwise the proxy provides them: see `supportsWriteQuorum`. */
  readonly hasQuorum: boolean;
  /** Whether vshard can shard data across this engine's replica sets. */
  readonly shards: boolean;
  /** Whether the engine stores the replica set's uuid in its data, so that the set must have one. */
  readonly storesSetUuid: boolean;
  /** The database engine's memory limit option and its default. Null means unlimited. */
  readonly memory: { readonly option: string; readonly defaultBytes: number | null };
  /** The port at which clients expect the engine. */
  readonly usualPort: number;
  /** Debian package that provides the engine. */
  readonly package: string;
  /** Names of the engine's binary. The first one found on a host is used. */
  readonly programs: readonly [string, ...string[]];
  /** Whether operator-supplied files give the agent access to an externally managed database. */
  readonly hasAccessFiles: boolean;
}

export const ENGINES: Readonly<Record<EngineKind, EngineKindTraits>> = {
  tarantool: {
    comparator: VCLOCK_COMPARATOR,
    unit: "changes",
    hasQuorum: true,
    shards: true,
    storesSetUuid: true,
    memory: { option: "memtx_memory", defaultBytes: 256 * 2 ** 20 },
    usualPort: 3301,
    package: "tarantool",
    programs: ["tarantool"],
    hasAccessFiles: false,
  },
  redis: {
    comparator: OFFSET_COMPARATOR,
    unit: "bytes",
    hasQuorum: false,
    shards: false,
    storesSetUuid: false,
    memory: { option: "maxmemory", defaultBytes: null },
    usualPort: 6379,
    package: "redis-server",
    programs: ["redis-server", "valkey-server"],
    hasAccessFiles: true,
  },
};
