import type { Static, TObject } from "typebox";

import { LEVEL_KNOWN } from "#shared/registry/level.ts";
import { AUDIT_SINCE, AuditEntry } from "#shared/registry/records/audit.ts";
import { ConfigVersion } from "#shared/registry/records/config-version.ts";
import { Departure } from "#shared/registry/records/departure.ts";
import { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { NodeGroup } from "#shared/registry/records/group.ts";
import { Instance } from "#shared/registry/records/instance.ts";
import { Job } from "#shared/registry/records/job.ts";
import { JobFilter } from "#shared/registry/records/job-filter.ts";
import { LoginKey } from "#shared/registry/records/login-key.ts";
import { LoginToken } from "#shared/registry/records/login-token.ts";
import { Master } from "#shared/registry/records/master.ts";
import { Member } from "#shared/registry/records/member.ts";
import { Network } from "#shared/registry/records/network.ts";
import { RegisteredNode } from "#shared/registry/records/node.ts";
import { Policy, Profile } from "#shared/registry/records/profile.ts";
import { Receiver } from "#shared/registry/records/receiver.ts";
import { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { Router } from "#shared/registry/records/router.ts";
import { ServiceCluster } from "#shared/registry/records/service-cluster.ts";
import { Sharding } from "#shared/registry/records/sharding.ts";
import { JoinToken } from "#shared/registry/records/token.ts";
import { User } from "#shared/registry/records/user.ts";
import { Zone } from "#shared/registry/records/zone.ts";

/** One kind of record, as the registry keeps it. */
interface Table {
  /** Shape of a record, here and in snapshots. */
  readonly record: TObject;
  /** The field that tells records apart. */
  readonly key: string;
  /** Where a number that is drawn for each new record is kept, and the record's field that holds it. Never given twice. */
  readonly counter?: {
    readonly name: string;
    readonly field: string;
    /** Absent: it came with the table. */
    readonly since?: number;
  };
  /** Fields in which no two records are equal. */
  readonly unique: readonly string[];
  /** The level that it came with; before that it is empty. */
  readonly since: number;
}

/**
 * Every collection of the registry, named once. Empty state, snapshots, hash, recovery and invariants go by this table. Its
 * order is part of the hash: new ones come last.
 */
const TABLES = {
  members: {
    record: Member,
    key: "peer",
    counter: { name: "nextUid", field: "uid" },
    unique: ["uid", "uuid", "name"],
    since: 1,
  },
  zones: {
    record: Zone,
    key: "id",
    counter: { name: "nextZoneId", field: "id" },
    unique: ["name"],
    since: 1,
  },
  nodes: { record: RegisteredNode, key: "uuid", unique: [], since: 1 },
  users: {
    record: User,
    key: "name",
    counter: { name: "nextUserUid", field: "uid" },
    unique: ["uid"],
    since: 1,
  },
  tokens: { record: JoinToken, key: "id", unique: [], since: 1 },
  groups: { record: NodeGroup, key: "uuid", unique: ["name"], since: 2 },
  replicaSets: {
    record: ReplicaSet,
    key: "uuid",
    counter: { name: "nextSetUid", field: "uid", since: 3 },
    unique: [],
    since: 2,
  },
  routers: { record: Router, key: "uuid", unique: [], since: 2 },
  shardings: { record: Sharding, key: "name", unique: [], since: 2 },
  configVersions: {
    record: ConfigVersion,
    key: "version",
    counter: { name: "nextConfigVersion", field: "version" },
    unique: [],
    since: 2,
  },
  masters: { record: Master, key: "replicaset", unique: [], since: 2 },
  serviceClusters: {
    record: ServiceCluster,
    key: "id",
    counter: { name: "nextServiceClusterId", field: "id" },
    unique: [],
    since: 2,
  },
  jobs: { record: Job, key: "id", counter: { name: "nextJobId", field: "id" }, unique: [], since: 2 },
  loginKeys: { record: LoginKey, key: "id", unique: [], since: 2 },
  instances: { record: Instance, key: "uuid", unique: ["name"], since: 2 },
  networks: { record: Network, key: "uuid", unique: ["name"], since: 2 },
  jobFilters: { record: JobFilter, key: "uuid", unique: [], since: 2 },
  profiles: { record: Profile, key: "id", unique: [], since: 2 },
  policies: { record: Policy, key: "id", unique: [], since: 2 },
  elasticClusters: { record: ElasticCluster, key: "id", unique: [], since: 2 },
  elasticNodes: { record: ElasticNode, key: "id", unique: ["instance"], since: 2 },
  receivers: { record: Receiver, key: "key", unique: ["id"], since: 2 },
  departures: { record: Departure, key: "id", unique: [], since: 2 },
  loginTokens: { record: LoginToken, key: "id", unique: [], since: 2 },
  audit: {
    record: AuditEntry,
    key: "id",
    counter: { name: "nextAuditId", field: "id" },
    unique: [],
    since: AUDIT_SINCE,
  },
} as const satisfies Record<string, Table>;

type Tables = typeof TABLES;
export type TableName = keyof Tables;
type RecordOf<N extends TableName> = Readonly<Static<Tables[N]["record"]>>;
type FieldOf<R, F> = F extends keyof R ? R[F] : never;
type KeyOf<N extends TableName> = FieldOf<RecordOf<N>, Tables[N]["key"]>;

/** All records, by their keys. */
export type Collections = { readonly [N in TableName]: Map<KeyOf<N>, RecordOf<N>> };

/** The next number of each collection that counts its records. */
type CounterName = {
  [N in TableName]: Tables[N] extends { readonly counter: { readonly name: infer C extends string } }
    ? C
    : never;
}[TableName];
export type Counters = { [C in CounterName]: number };

/** One collection where its kind does not matter. */
export interface Collection {
  readonly name: TableName;
  readonly table: Table;
  /** Where its next number is kept; null when its records are not counted. */
  readonly counter: CounterName | null;
}

export type AnyRecord = Readonly<Record<string, unknown>>;
export type AnyKey = string | number;

/** Every collection that this program knows, in the order of the table. */
export const COLLECTIONS: readonly Collection[] = Object.entries(TABLES).map(
  ([name, table]: [string, Table]) => ({
    name: name as TableName,
    table,
    counter: (table.counter?.name ?? null) as CounterName | null,
  }),
);

const AT_LEVEL = Array.from({ length: LEVEL_KNOWN + 1 }, (_, level) =>
  COLLECTIONS.filter(({ table }) => table.since <= level).map((collection) =>
    (collection.table.counter?.since ?? 0) <= level ? collection : { ...collection, counter: null },
  ),
);

/** The collections that a level knows, in the order of the table. */
export function collectionsAt(level: number): readonly Collection[] {
  return AT_LEVEL[level] ?? COLLECTIONS;
}

/** Whether the collection's keys are numbers; elsewhere they are texts. */
export function isNumbered(name: TableName): boolean {
  const { key, counter }: Table = TABLES[name];
  return counter?.field === key;
}

/** The records of one collection, where their kind does not matter. */
export function recordsOf(state: Readonly<Collections>, name: TableName): Map<AnyKey, AnyRecord> {
  return state[name];
}

/** What changes are told of, and what a precondition is about: a collection, or one of two single records. Watchers choose by these. */
export type Topic = "cluster" | "weights" | TableName;
export const TOPICS: readonly Topic[] = ["cluster", "weights", ...COLLECTIONS.map(({ name }) => name)];

/** The level that a topic came with. */
export function levelOfTopic(topic: Topic): number {
  return topic === "cluster" || topic === "weights" ? 1 : TABLES[topic].since;
}
