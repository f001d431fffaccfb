import { Type, type Static } from "typebox";

import {
  VCLOCK_COMPARATOR,
  OFFSET_COMPARATOR,
  TIMELINE_COMPARATOR,
  type PositionComparator,
} from "./replication-positions.ts";
import { POSTGRES_MEMORY_BYTES, POSTGRES_OPTIONS } from "./postgres-options.ts";

export const EngineKind = Type.Enum(["tarantool", "redis", "postgres"]);
export type EngineKind = Static<typeof EngineKind>;

/** The engine of a database for which none is named or known. */
export const DEFAULT_ENGINE: EngineKind = "redis";
/** The engine of a database that gets a sharding role, if none is named. */
export const DEFAULT_SHARDING_ENGINE: EngineKind = "tarantool";

/** A protocol between a database and its clients that the proxy has a read filter for. */
export type ClientProtocol = "resp" | "iproto";

/**
 * `hasQuorum`: whether the engine supports quorum writes itself. Otherwise the proxy provides them, which it can only
 * in RESP: see `supportsWriteQuorum`. Without a `protocol`, the proxy only relays, and the read port never leads to
 * the primary.
 */
type ProtocolTraits =
  | { readonly hasQuorum: true; readonly protocol: ClientProtocol | null }
  | { readonly hasQuorum: false; readonly protocol: "resp" };

/**
 * What the code outside the drivers may know of an engine. No trait is optional, so that a new engine must state each.
 * Decisions are in shared/databases/engines/engine-logic.ts, and drivers in agent/databases/engines/supported-engines.ts.
 */
interface EngineKindTraits {
  /** The product's name in a text. */
  readonly title: string;
  readonly comparator: PositionComparator;
  /** Unit of the engine's replication positions. */
  readonly unit: "bytes" | "changes";
  /** Whether each promotion starts a timeline, which the registry numbers. See `Primary.timeline`. */
  readonly hasTimelines: boolean;
  /** Whether vshard can shard data across this engine's replica sets. */
  readonly shards: boolean;
  /** Whether the engine stores the replica set's uuid in its data, so that the set must have one. */
  readonly storesSetUuid: boolean;
  /** The database engine's memory limit option and its default. Null means unlimited. */
  readonly memory: { readonly option: string; readonly defaultBytes: number | null };
  /** Whether the data lives on disk rather than in memory, and a database has the fields of storage-fields.ts. */
  readonly hasStorageFields: boolean;
  /** Names that no login can have, and so no new database, whose login takes its name. */
  readonly reservedNames: RegExp | null;
  /** The port at which clients expect the engine. */
  readonly usualPort: number;
  /** Debian package that provides the engine. */
  readonly package: string;
  /** Names of the engine's binary. The first one found on a host is used. */
  readonly programs: readonly [string, ...string[]];
  /** Whether a host's settings can declare a database. Otherwise only the cluster creates them. */
  readonly isDeclarable: boolean;
  /** Whether operator-supplied files give the agent access to an externally managed database. */
  readonly hasAccessFiles: boolean;
  /** Compatible products that muster manages as this engine, each with the one of `programs` that it installs. */
  readonly forks: Readonly<Record<string, string>>;
  /** The schemes of connection URLs. Null if clients take `USER:PASSWORD@HOST:PORT`. */
  readonly urlSchemes: { readonly plain: string; readonly tls: string } | null;
  /** Whether clients also name a database within the server. It has the name of the application's login. */
  readonly hasDbname: boolean;
  /**
   * Whether clients negotiate TLS with the engine itself, through the proxy, and the query that makes a URL ask for it.
   * Null: the proxy terminates their TLS.
   */
  readonly relayedTls: { readonly urlQuery: string } | null;
  /** Whether a login's former password can stay valid for a time. */
  readonly hasPasswordGrace: boolean;
  /** Why muster cannot set up TLS for the engine, or null if it can. */
  readonly tlsObstacle: string | null;
  /** Whether a database can have logins besides the application's. */
  readonly hasFurtherLogins: boolean;
  /** Whether replicas pass their login in a URI, which restricts the characters of its password. */
  readonly replicatesByUri: boolean;
  /**
   * Whether a primary sends its data in its own release's format, which an older replica cannot load. Otherwise the
   * format stays until all replicas are upgraded.
   */
  readonly replicatesInOwnFormat: boolean;
  /** Whether Redis's management clients can use the database: those of Sentinel and of the Redis Enterprise API. */
  readonly servesRedisTools: boolean;
  /** Whether a backup is a dump of all data. Otherwise the engine keeps a continuous archive. */
  readonly hasDumps: boolean;
  /** Whether the data is in Redis's format, so that RDB files can be imported and exported, and a Redis followed. */
  readonly hasRdbFormat: boolean;
}

export const ENGINES: Readonly<Record<EngineKind, EngineKindTraits & ProtocolTraits>> = {
  tarantool: {
    title: "Tarantool",
    comparator: VCLOCK_COMPARATOR,
    unit: "changes",
    hasTimelines: false,
    hasQuorum: true,
    protocol: "iproto",
    shards: true,
    storesSetUuid: true,
    memory: { option: "memtx_memory", defaultBytes: 256 * 2 ** 20 },
    hasStorageFields: false,
    reservedNames: null,
    usualPort: 3301,
    package: "tarantool",
    programs: ["tarantool"],
    isDeclarable: true,
    hasAccessFiles: false,
    forks: {},
    urlSchemes: null,
    hasDbname: false,
    relayedTls: null,
    hasPasswordGrace: false,
    tlsObstacle: "the open-source edition of tarantool has no TLS",
    hasFurtherLogins: false,
    replicatesByUri: true,
    replicatesInOwnFormat: false,
    servesRedisTools: false,
    hasDumps: true,
    hasRdbFormat: false,
  },
  redis: {
    title: "Redis",
    comparator: OFFSET_COMPARATOR,
    unit: "bytes",
    hasTimelines: false,
    hasQuorum: false,
    protocol: "resp",
    shards: false,
    storesSetUuid: false,
    memory: { option: "maxmemory", defaultBytes: null },
    hasStorageFields: false,
    reservedNames: null,
    usualPort: 6379,
    package: "redis-server",
    programs: ["redis-server", "valkey-server"],
    isDeclarable: true,
    hasAccessFiles: true,
    forks: { valkey: "valkey-server" },
    urlSchemes: { plain: "redis", tls: "rediss" },
    hasDbname: false,
    relayedTls: null,
    hasPasswordGrace: true,
    tlsObstacle: null,
    hasFurtherLogins: true,
    replicatesByUri: false,
    replicatesInOwnFormat: true,
    servesRedisTools: true,
    hasDumps: true,
    hasRdbFormat: true,
  },
  postgres: {
    title: "PostgreSQL",
    comparator: TIMELINE_COMPARATOR,
    unit: "bytes",
    hasTimelines: true,
    hasQuorum: true,
    protocol: null,
    shards: false,
    storesSetUuid: false,
    memory: { option: POSTGRES_OPTIONS.memory, defaultBytes: POSTGRES_MEMORY_BYTES },
    hasStorageFields: true,
    reservedNames: /^(?:pg_|(?:public|none|postgres|template[01]|walsender|replicator)$)/,
    usualPort: 5432,
    package: "postgresql",
    programs: ["postgres"],
    isDeclarable: false,
    hasAccessFiles: false,
    forks: {},
    urlSchemes: { plain: "postgresql", tls: "postgresql" },
    hasDbname: true,
    // SCRAM binds a login to the server's certificate, which a proxy in between would break.
    relayedTls: { urlQuery: "?sslmode=require" },
    hasPasswordGrace: false,
    tlsObstacle: null,
    hasFurtherLogins: true,
    replicatesByUri: false,
    replicatesInOwnFormat: false,
    servesRedisTools: false,
    hasDumps: false,
    hasRdbFormat: false,
  },
};

/** Returns the traits of an engine that may be unknown: no host declares the database, or a newer agent names it. */
export function traitsOf(engine: string | null | undefined): (typeof ENGINES)[EngineKind] | undefined {
  const kind = EngineKind.enum.find((one) => one === engine);
  return kind && ENGINES[kind];
}
