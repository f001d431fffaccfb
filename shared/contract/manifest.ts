import { Type, type Static } from "typebox";

import { EXTRA_LOGINS_MAX, LoginName, LoginRole } from "#shared/model/database-logins.ts";
import { IMAGE_NAME } from "#shared/model/images.ts";
import { Nullable } from "#shared/model/nullable.ts";
import * as limits from "#shared/registry/limits.ts";
import { AllocPolicy } from "#shared/registry/records/host-group.ts";
import { HostParameters, InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import { LinkMode } from "#shared/registry/records/network.ts";
import { Address, Tags } from "#shared/registry/records/shared-field-schemas.ts";
import { DeployScope, UserRole } from "#shared/model/user-roles.ts";
import { allowingExtensions } from "./check-document.ts";
import { Losses } from "./dry-run.ts";
import { about, byName, fields, FREE_FORM_ENTRIES, ImageSpec, InstanceSpec } from "./manifest-fields.ts";
import { ScalingName, ScalingGroupSpec } from "./scaling-groups.ts";
import { TaskSpec } from "./tasks.ts";
import { TASK_NAME_CHARS_MAX, TaskName, TASKS_MAX } from "#shared/model/tasks.ts";
import { CLUSTER_SETTINGS } from "./native-api.ts";
import { RebalancerOptions, ShardingRole, ShardWeight } from "#shared/model/sharding.ts";
import { BackupInterval } from "#shared/model/instance-backups.ts";
import { DEFAULT_ENGINE, EngineKind } from "#shared/model/engine-kinds.ts";
import { Locale } from "#shared/model/locales.ts";
import { Extensions, MajorVersion } from "#shared/model/storage-fields.ts";
import { VOLUME_NAME_RULE, VolumeName } from "#shared/model/volume-mounts.ts";
import { Size, NamedVolumeSpec } from "./manifest-volumes.ts";

// The file of `muster apply` and `muster export`: docs/reference/MANIFEST.md.

const named = (pattern: string) => Type.String({ pattern });
const WORD = "letters, digits, '_', '-' and '.'";
const PlainName = named(`^[\\w.-]{1,${limits.GROUP_NAME_CHARS_MAX}}$`);
export const InstanceName = named(`^[\\w-][\\w.-]{0,${limits.INSTANCE_NAME_CHARS_MAX - 1}}$`);
export const INSTANCE_NAME_RULE = `at most ${limits.INSTANCE_NAME_CHARS_MAX} ${WORD}`;
const Port = Type.Integer({ minimum: 1, maximum: 65_535 });

const Settings = Type.Record(Type.String(), Type.Unknown(), {
  ...FREE_FORM_ENTRIES,
  description: "Agent settings, by the names that `muster config set` takes, or nested as in muster.json.",
});
const Placement = {
  instance_policy: about(fields(InstancePolicy.properties), "Limits on instances, as Ganeti's ipolicy."),
  host_parameters: about(fields(HostParameters.properties), "Input to placement, as Ganeti's ndparams."),
  tags: Tags,
};

const ClusterSpec = fields({
  ...CLUSTER_SETTINGS,
  password_min_length: Type.Integer({ minimum: 1, maximum: limits.PASSWORD_MIN_LENGTH_MAX }),
  ...Placement,
});
const GroupSpec = fields({ alloc_policy: AllocPolicy, ...Placement, settings: Settings });
const HostSpec = fields({
  group: PlainName,
  host_parameters: Placement.host_parameters,
  tags: Tags,
  settings: Settings,
});

const NetworkSpec = fields({
  subnet: about(Address, "An IPv4 subnet, such as 192.0.2.0/24. Required; cannot be changed."),
  gateway: Address,
  subnet6: Address,
  gateway6: Address,
  mac_prefix: Address,
  reserved: Type.Array(Address, { maxItems: limits.NETWORK_ADDRESSES_MAX }),
  tags: Tags,
  groups: byName(
    PlainName,
    Type.Object(
      {
        link: Type.String({ minLength: 1, maxLength: 64, description: "The bridge on the group's hosts." }),
        mode: Type.Optional(LinkMode),
        vlan: Type.Optional(Type.String({ maxLength: 64 })),
      },
      { additionalProperties: false },
    ),
    "the name of a host group",
    limits.GROUPS_MAX,
  ),
});

const DatabaseSpec = fields({
  engine: Type.Enum(EngineKind.enum.toSorted(), {
    description: `Default: ${DEFAULT_ENGINE}. Cannot be changed.`,
  }),
  replicas: Type.Integer({
    minimum: 1,
    maximum: limits.REPLICA_SET_NODES_MAX,
    description: "Including the primary. Default: 3 for a new database, else unchanged.",
  }),
  durability: Type.Enum(["fast", "safe"], {
    description:
      "Default: safe for a new database, fast for a new cache that evicts any key, else unchanged.",
  }),
  memory: Size,
  disk: Size,
  extensions: about(Extensions, "PostgreSQL only: the extensions to create. Default: unchanged."),
  version: about(
    MajorVersion,
    "PostgreSQL only: the major version. Default: the newest that enough hosts have. Cannot be changed.",
  ),
  locale: about(
    Locale,
    "PostgreSQL only: the order of text. Default: that of an imported dump, else C.UTF-8. Cannot be changed.",
  ),
  port: about(
    Port,
    "The port on all addresses of every host that proxies to the primary. Default: a free one on the cluster addresses and loopback, else unchanged.",
  ),
  read_port: about(Port, "A port on every host that proxies to a replica."),
  tls: Type.Enum(["off", "optional", "required"], {
    description: "Redis or PostgreSQL. Default: off for a new database, else unchanged.",
  }),
  sharding: about(ShardingRole, "Tarantool only. Default: none for a new database, else unchanged."),
  weight: about(
    ShardWeight,
    "A shard's share of the buckets. Default: 1 for a new database, else unchanged.",
  ),
  backup_interval_h: about(
    BackupInterval,
    "Hours between backups; 0 if the database needs none. Default: the setting `database.backup_interval_h`.",
  ),
  options: Type.Record(Type.String({ pattern: "^.{1,256}$" }), Type.Unknown(), {
    ...FREE_FORM_ENTRIES,
    description: "Options of the engine.",
  }),
  logins: about(
    byName(LoginName, LoginRole, `at most 32 ${WORD}`, EXTRA_LOGINS_MAX),
    "Redis or PostgreSQL: the roles of further logins. A new login gets a generated password. Default: unchanged.",
  ),
});

const REBALANCER = Type.Required(RebalancerOptions).properties;
const ShardingSpec = fields({
  application: Type.Union(
    [
      Type.String({ minLength: 1, maxLength: 4096 }),
      Type.Object(
        { text: Type.String({ maxLength: limits.APPLICATION_CHARS_MAX }) },
        { additionalProperties: false },
      ),
    ],
    { description: "the path of a local Lua file, or a map with its text, of at most 128 KiB" },
  ),
  buckets: Type.Integer({
    minimum: 1,
    maximum: limits.BUCKETS_MAX,
    description: "Default: 3000 at first, else unchanged. Cannot be changed while there are shards.",
  }),
  rebalancer: fields({
    mode: about(REBALANCER.rebalancer_mode, "`off` starts no further moves. Default: auto."),
    max_sending: about(REBALANCER.rebalancer_max_sending, "Buckets that a shard sends at once. Default: 1."),
    max_receiving: about(
      REBALANCER.rebalancer_max_receiving,
      "Buckets that a shard receives at once. Default: 100.",
    ),
    disbalance_threshold: about(
      REBALANCER.rebalancer_disbalance_threshold,
      "The imbalance, in percent, above which buckets move. Default: 1.",
    ),
    send_timeout_s: about(
      REBALANCER.rebalancer_bucket_send_timeout,
      "The time limit for moving one bucket. Default: none.",
    ),
  }),
});

const UserSpec = fields({
  role: about(UserRole, "Default: viewer. A new user has no password until one is set."),
  deploys: DeployScope,
});

export const Manifest = fields({
  $schema: Type.String(),
  exported_from: Type.Object(
    { name: Type.String({ maxLength: 1024 }), id: Type.String({ maxLength: 128 }) },
    {
      additionalProperties: false,
      description: "The cluster that the file describes. Deleting from another one needs force.",
    },
  ),
  cluster: ClusterSpec,
  settings: Settings,
  groups: byName(PlainName, GroupSpec, WORD, limits.GROUPS_MAX),
  hosts: byName(named("^.{1,253}$"), HostSpec, "the name of a host", limits.MEMBERS_MAX),
  networks: byName(PlainName, NetworkSpec, WORD, limits.NETWORKS_MAX),
  images: byName(
    named(`^${IMAGE_NAME}(?:\\+[1-9][0-9]{0,8})?$`),
    ImageSpec,
    `NAME or NAME+VERSION, of ${WORD}`,
    limits.IMAGE_VERSIONS_MAX,
  ),
  databases: byName(named(limits.SET_NAME), DatabaseSpec, `at most 63 ${WORD}`, limits.NODES_MAX),
  sharding: about(ShardingSpec, "Turns on vshard for the databases that have a role in it. Since 0.6.0."),
  volumes: byName(
    VolumeName,
    Type.Union([NamedVolumeSpec, Type.Null()], {
      description: "a map with size, grow, replicas and backup_interval_h",
    }),
    VOLUME_NAME_RULE,
    limits.VOLUMES_MAX,
  ),
  instances: byName(InstanceName, InstanceSpec, INSTANCE_NAME_RULE, limits.INSTANCES_MAX),
  scaling_groups: byName(ScalingName, ScalingGroupSpec, "one line of text", limits.SCALING_GROUPS_MAX),
  tasks: byName(TaskName, TaskSpec, `at most ${TASK_NAME_CHARS_MAX} ${WORD}`, TASKS_MAX),
  users: byName(named(`^.{1,${limits.USER_NAME_CHARS_MAX}}$`), UserSpec, "a user name", limits.USERS_MAX),
});
export type Manifest = Static<typeof Manifest>;

/** The published JSON Schema, for editors. */
export const MANIFEST_SCHEMA = {
  $schema: "http://json-schema.org/draft-07/schema#",
  title: "A muster cluster",
  description: "The file of `muster apply` and `muster export`.",
  ...allowingExtensions(Manifest as object),
};

export const ManifestRequest = Type.Object(
  {
    manifest: Type.Unknown({ description: "See `GET /muster/v1/manifest/schema`." }),
    pulled: Type.Optional(
      Type.Record(Type.String(), ImageSpec, {
        description:
          "The images that the manifest's workloads name by a source, such as docker://nginx:1.27.",
      }),
    ),
    prune: Type.Optional(Type.Boolean({ description: "Delete what the manifest's sections do not list." })),
    skip_unreachable: Type.Optional(
      Type.Boolean({ description: "Do not wait for hosts to validate settings." }),
    ),
  },
  { additionalProperties: false },
);

const ManifestChange = Type.Object({
  action: Type.Enum(["create", "change", "delete"]),
  /** Such as `instance` or `scaling group`. */
  kind: Type.String(),
  name: Type.String(),
  /** Secrets are masked. Null means that the field is not set. */
  fields: Type.Array(Type.Object({ field: Type.String(), from: Type.Unknown(), to: Type.Unknown() })),
});
export type ManifestChange = Static<typeof ManifestChange>;

export const ManifestDiff = Type.Object({
  changes: Type.Array(ManifestChange),
  ...Losses.properties,
  notes: Type.Array(Type.String()),
  /** The checksums of the manifest's image files that no host has. Those of a new image must be uploaded before it is applied. */
  missing_files: Type.Array(Type.String()),
});
export type ManifestDiff = Static<typeof ManifestDiff>;

/** `job` is null if there is nothing to change. */
export const AppliedManifest = Type.Object({ ...ManifestDiff.properties, job: Nullable(Type.Integer()) });
export type AppliedManifest = Static<typeof AppliedManifest>;

export const ExportedManifest = Type.Object({
  manifest: Type.Record(Type.String(), Type.Unknown()),
  /** What the cluster has and the manifest does not describe. */
  notes: Type.Array(Type.String()),
});
