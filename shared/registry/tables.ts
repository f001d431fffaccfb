import type { Static, TObject } from "typebox";

import { SUPPORTED_LEVEL } from "./rules-level.ts";
import { WorkloadAddress } from "#shared/registry/records/address.ts";
import { AuditEntry } from "#shared/registry/records/audit.ts";
import { ConfigVersion } from "#shared/registry/records/database-config.ts";
import { PendingNodeRemoval } from "#shared/registry/records/pending-group-node-removal.ts";
import { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { GroupNode } from "#shared/registry/records/group-node.ts";
import { GroupRelease } from "#shared/registry/records/group-release.ts";
import { HostGroup } from "#shared/registry/records/host-group.ts";
import { Instance } from "#shared/registry/records/instance.ts";
import { Job, JobStages } from "#shared/registry/records/job.ts";
import { JobFilter } from "#shared/registry/records/job-filter.ts";
import { LoginKey } from "#shared/registry/records/database-login-encryption-key.ts";
import { LoginToken } from "#shared/registry/records/login-token.ts";
import { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { Member } from "#shared/registry/records/member.ts";
import { Network } from "#shared/registry/records/network.ts";
import { RegisteredNode } from "#shared/registry/records/database-node.ts";
import { Policy, Profile } from "#shared/registry/records/profile-and-policy.ts";
import { Receiver } from "#shared/registry/records/webhook-receiver.ts";
import { ReplicaSet } from "#shared/registry/records/replica-set.ts";
import { Router } from "#shared/registry/records/vshard-router.ts";
import { ServiceCluster } from "#shared/registry/records/service-cluster.ts";
import { Sharding } from "#shared/registry/records/sharding.ts";
import { JoinToken } from "#shared/registry/records/join-token.ts";
import { User } from "#shared/registry/records/user.ts";
import { Zone } from "#shared/registry/records/zone.ts";
import { Setting, SettingsRevision } from "#shared/registry/records/setting.ts";
import { RemovedImageVersion, ImageVersion } from "#shared/registry/records/image.ts";
import { Secret } from "#shared/registry/records/secret.ts";
import { AcmeAccount, SiteCertificate } from "#shared/registry/records/site-certificate.ts";
import { Run, Task } from "#shared/registry/records/task.ts";
import { SINCE } from "#shared/lib/rules-levels.ts";

interface Table {
  /** Schema of a registry table's records, in memory and in snapshots. */
  readonly record: TObject;
  /** The table's property in `RegistryState`, if that differs from its stored name. */
  readonly property?: string;
  /** Name of the record field that is the registry table's primary key. */
  readonly key: string;
  /** Auto-increment counter: its name in the state and the record field it fills. Values are never reused. */
  readonly counter?: {
    readonly name: string;
    readonly field: string;
    /** The rules level that introduced the table's ID counter; defaults to the table's level. */
    readonly since?: number;
  };
  readonly unique: readonly string[];
  /** The rules level that introduced the table; below it the table is empty. */
  readonly since: number;
}

/** The names under which snapshots, jobs and watches know the tables `scalingGroups` and `groupNodes`. */
export const SCALING_GROUPS_TOPIC = "elasticClusters";
export const GROUP_NODES_TOPIC = "elasticNodes";

/** The tables of the staged topology, which a configuration version snapshots. */
export const STAGED_TOPICS = ["zones", "weights", "nodes", "replicaSets", "routers", "shardings"] as const;

/**
 * All registry collections, by their stored names. Drives the empty state, snapshots, hashing, recovery and
 * invariants. The order affects the state hash, so append new collections at the end.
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
  groups: { record: HostGroup, key: "uuid", unique: ["name"], since: 2 },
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
  masters: { record: Primary, key: "replicaset", unique: [], since: 2 },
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
  [SCALING_GROUPS_TOPIC]: {
    record: ScalingGroup,
    property: "scalingGroups",
    key: "id",
    unique: [],
    since: 2,
  },
  [GROUP_NODES_TOPIC]: {
    record: GroupNode,
    property: "groupNodes",
    key: "id",
    unique: ["instance"],
    since: 2,
  },
  receivers: { record: Receiver, key: "key", unique: ["id"], since: 2 },
  departures: { record: PendingNodeRemoval, key: "id", unique: [], since: 2 },
  loginTokens: { record: LoginToken, key: "id", unique: [], since: 2 },
  audit: {
    record: AuditEntry,
    key: "id",
    counter: { name: "nextAuditId", field: "id" },
    unique: [],
    since: SINCE.audit,
  },
  settings: { record: Setting, key: "id", unique: [], since: SINCE.settings },
  settingsRevisions: {
    record: SettingsRevision,
    key: "revision",
    counter: { name: "nextSettingsRevision", field: "revision" },
    unique: [],
    since: SINCE.settings,
  },
  images: { record: ImageVersion, key: "id", unique: [], since: SINCE.images },
  secrets: { record: Secret, key: "name", unique: [], since: SINCE.secrets },
  jobStages: { record: JobStages, key: "job", unique: [], since: SINCE.jobStages },
  removedImages: { record: RemovedImageVersion, key: "id", unique: [], since: SINCE.removedImages },
  addresses: { record: WorkloadAddress, key: "name", unique: ["port"], since: SINCE.addresses },
  acmeAccounts: { record: AcmeAccount, key: "id", unique: [], since: SINCE.sites },
  siteCertificates: { record: SiteCertificate, key: "name", unique: [], since: SINCE.sites },
  releases: { record: GroupRelease, key: "id", unique: [], since: SINCE.releaseHistory },
  tasks: { record: Task, key: "id", unique: ["name"], since: SINCE.tasks },
  runs: {
    record: Run,
    key: "id",
    counter: { name: "nextRunId", field: "id" },
    unique: [],
    since: SINCE.tasks,
  },
} as const satisfies Record<string, Table>;

type Tables = typeof TABLES;
export type TableName = keyof Tables;
type RecordOf<N extends TableName> = Readonly<Static<Tables[N]["record"]>>;
type FieldOf<R, F> = F extends keyof R ? R[F] : never;
type KeyOf<N extends TableName> = FieldOf<RecordOf<N>, Tables[N]["key"]>;

type PropertyOf<N extends TableName> = Tables[N] extends { readonly property: infer P extends string }
  ? P
  : N;

export type Collections = { readonly [N in TableName as PropertyOf<N>]: Map<KeyOf<N>, RecordOf<N>> };

type CounterName = {
  [N in TableName]: Tables[N] extends { readonly counter: { readonly name: infer C extends string } }
    ? C
    : never;
}[TableName];
export type Counters = { [C in CounterName]: number };

/** Describes a registry collection independently of its record type. */
export interface Collection {
  readonly name: TableName;
  readonly property: keyof Collections;
  readonly table: Table;
  /** The state field that holds the collection's next ID; null if it has no counter. */
  readonly counter: CounterName | null;
}

export type AnyRecord = Readonly<Record<string, unknown>>;
export type AnyKey = string | number;

/** All registry collections that this muster version supports, in `TABLES` order. */
export const COLLECTIONS: readonly Collection[] = Object.entries(TABLES).map(
  ([name, table]: [string, Table]) => ({
    name: name as TableName,
    property: propertyOf(name as TableName),
    table,
    counter: (table.counter?.name ?? null) as CounterName | null,
  }),
);

const AT_LEVEL = Array.from({ length: SUPPORTED_LEVEL + 1 }, (_, level) =>
  COLLECTIONS.filter(({ table }) => table.since <= level).map((collection) =>
    (collection.table.counter?.since ?? 0) <= level ? collection : { ...collection, counter: null },
  ),
);

/** Returns the collections that exist at a rules level, in `TABLES` order. */
export function collectionsAt(level: number): readonly Collection[] {
  return AT_LEVEL[level] ?? COLLECTIONS;
}

export function hasNumericKeys(name: TableName): boolean {
  const { key, counter }: Table = TABLES[name];
  return counter?.field === key;
}

export function recordsOf(state: Readonly<Collections>, name: TableName): Map<AnyKey, AnyRecord> {
  return state[propertyOf(name)];
}

/** Returns the record that a change or a job's condition names. */
export function recordAt(state: Readonly<Collections>, topic: string, id: string): AnyRecord | undefined {
  if (!Object.hasOwn(TABLES, topic)) return undefined;
  const name = topic as TableName;
  return recordsOf(state, name).get(hasNumericKeys(name) ? Number(id) : id);
}

function propertyOf(name: TableName): keyof Collections {
  const { property = name }: Table = TABLES[name];
  return property as keyof Collections;
}

/** The unit of watches and preconditions: a collection, or the single record `cluster` or `weights`. */
export type Topic = "cluster" | "weights" | TableName;
export const TOPICS: readonly Topic[] = ["cluster", "weights", ...COLLECTIONS.map(({ name }) => name)];

export function levelOfTopic(topic: Topic): number {
  return topic === "cluster" || topic === "weights" ? 1 : TABLES[topic].since;
}
