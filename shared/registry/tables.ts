import type { Static, TObject } from "typebox";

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
import { Volume } from "./records/volume.ts";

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
  };
  readonly unique: readonly string[];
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
  },
  zones: {
    record: Zone,
    key: "id",
    counter: { name: "nextZoneId", field: "id" },
    unique: ["name"],
  },
  nodes: { record: RegisteredNode, key: "uuid", unique: [] },
  users: {
    record: User,
    key: "name",
    counter: { name: "nextUserUid", field: "uid" },
    unique: ["uid"],
  },
  tokens: { record: JoinToken, key: "id", unique: [] },
  groups: { record: HostGroup, key: "uuid", unique: ["name"] },
  replicaSets: {
    record: ReplicaSet,
    key: "uuid",
    counter: { name: "nextSetUid", field: "uid" },
    unique: [],
  },
  routers: { record: Router, key: "uuid", unique: [] },
  shardings: { record: Sharding, key: "name", unique: [] },
  configVersions: {
    record: ConfigVersion,
    key: "version",
    counter: { name: "nextConfigVersion", field: "version" },
    unique: [],
  },
  masters: { record: Primary, key: "replicaset", unique: [] },
  serviceClusters: {
    record: ServiceCluster,
    key: "id",
    counter: { name: "nextServiceClusterId", field: "id" },
    unique: [],
  },
  jobs: { record: Job, key: "id", counter: { name: "nextJobId", field: "id" }, unique: [] },
  loginKeys: { record: LoginKey, key: "id", unique: [] },
  instances: { record: Instance, key: "uuid", unique: ["name"] },
  networks: { record: Network, key: "uuid", unique: ["name"] },
  jobFilters: { record: JobFilter, key: "uuid", unique: [] },
  profiles: { record: Profile, key: "id", unique: [] },
  policies: { record: Policy, key: "id", unique: [] },
  [SCALING_GROUPS_TOPIC]: {
    record: ScalingGroup,
    property: "scalingGroups",
    key: "id",
    unique: [],
  },
  [GROUP_NODES_TOPIC]: {
    record: GroupNode,
    property: "groupNodes",
    key: "id",
    unique: ["instance"],
  },
  receivers: { record: Receiver, key: "key", unique: ["id"] },
  departures: { record: PendingNodeRemoval, key: "id", unique: [] },
  loginTokens: { record: LoginToken, key: "id", unique: [] },
  audit: {
    record: AuditEntry,
    key: "id",
    counter: { name: "nextAuditId", field: "id" },
    unique: [],
  },
  settings: { record: Setting, key: "id", unique: [] },
  settingsRevisions: {
    record: SettingsRevision,
    key: "revision",
    counter: { name: "nextSettingsRevision", field: "revision" },
    unique: [],
  },
  images: { record: ImageVersion, key: "id", unique: [] },
  secrets: { record: Secret, key: "name", unique: [] },
  jobStages: { record: JobStages, key: "job", unique: [] },
  removedImages: { record: RemovedImageVersion, key: "id", unique: [] },
  addresses: { record: WorkloadAddress, key: "name", unique: ["port"] },
  acmeAccounts: { record: AcmeAccount, key: "id", unique: [] },
  siteCertificates: { record: SiteCertificate, key: "name", unique: [] },
  releases: { record: GroupRelease, key: "id", unique: [] },
  tasks: { record: Task, key: "id", unique: ["name"] },
  runs: {
    record: Run,
    key: "id",
    counter: { name: "nextRunId", field: "id" },
    unique: [],
  },
  volumes: { record: Volume, key: "id", unique: [] },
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
