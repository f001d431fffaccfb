import { Type, type TSchema } from "typebox";

import { JOIN_CLOCK_OFFSET_MS_MAX } from "#shared/lib/limits.ts";
import { SYSTEMS_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { SERVICES_PER_HOST_MAX } from "#shared/model/service-reports.ts";
import { ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";

const LIST_ITEMS_MAX = 32;

interface Setting {
  readonly kind: "text" | "list" | "integer" | "choice" | "json";
  readonly schema: TSchema;
  /** One-line description of the setting for `--help` and the manual. */
  readonly description: string;
  /** Default value. Undefined if resolve-config.ts computes the default or the setting is optional. */
  readonly fallback?: string | number | readonly unknown[];
  /** Description of the default, for settings without a `fallback`. */
  readonly defaultText?: string;
}

function path(description: string, defaultText: string): Setting {
  return { kind: "text", schema: Type.String({ minLength: 1, maxLength: 4096 }), description, defaultText };
}

const LIST = Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { maxItems: LIST_ITEMS_MAX });

function list(description: string, fallback: readonly string[] = []): Setting {
  return { kind: "list", schema: LIST, description, fallback };
}

function jsonList(description: string, maxItems: number): Setting {
  return { kind: "json", schema: Type.Array(Type.Unknown(), { maxItems }), description, fallback: [] };
}

function optionalText(description: string, schema: TSchema): Setting {
  return { kind: "text", schema, description, defaultText: "none" };
}

function choice(description: string, values: readonly string[], fallback: string): Setting {
  return { kind: "choice", schema: Type.Enum([...values]), description, fallback };
}

function integer(description: string, minimum: number, maximum: number, fallback: number): Setting {
  return { kind: "integer", schema: Type.Integer({ minimum, maximum }), description, fallback };
}

/**
 * Every setting of an agent. A dot separates the section from the key: `log.level` is `{"log": {"level": …}}` in the file,
 * `MUSTER_LOG_LEVEL` in the environment and `--log-level` as a flag.
 */
const TABLE = {
  data_dir: { ...path("folder that holds all the agent keeps", ""), fallback: "/var/lib/muster" },
  name: {
    kind: "text",
    schema: Type.String({
      minLength: 1,
      maxLength: 253,
      pattern: "^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$",
    }),
    description: "name of this host in the cluster",
    defaultText: "the system's hostname",
  },
  api_listen: list("where the REST API listens: https://ADDR:PORT, http://ADDR:PORT or unix:PATH", [
    "https://0.0.0.0:9443",
    "https://[::]:9443",
    "unix:/run/muster/muster.sock",
  ]),
  api_advertise: list("URLs told to others in place of the listening ones"),
  mesh_listen: list("where other agents connect: ADDR:PORT", ["0.0.0.0:9444", "[::]:9444"]),
  mesh_advertise: list("ADDR:PORT told to other agents in place of the listening ones"),
  mesh_seeds: list("NAME:PORT or ADDR:PORT where to ask for members that are not where they were"),
  mesh_beacon: choice(
    "whether to look for missing members by multicast on the same network (239.255.94.44, port 9444/udp)",
    ["on", "off"],
    "on",
  ),
  persistent_path: path("folder for data that must last", "persist in the data folder"),
  ephemeral_path: path("folder for data that may go", "tmp in the data folder"),
  bigstore_path: path("folder on flash for large data", "none"),
  engines: jsonList("databases on this host, as a list in JSON: docs/DATABASES.md", ENGINES_PER_HOST_MAX),
  "database.backup_path": path(
    "folder for backups of the databases' data, which may be a mounted one",
    "databases in the persistent path",
  ),
  "database.backup_s3_endpoint": optionalText(
    "URL of an object store (S3) that gets these backups instead of the folder: docs/DATABASES.md",
    Type.String({ minLength: 1, maxLength: 512 }),
  ),
  "database.backup_s3_bucket": optionalText(
    "its bucket, which is there",
    Type.String({ pattern: "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$" }),
  ),
  "database.backup_s3_key_file": path(
    "file with ACCESS_KEY:SECRET_KEY for it, and any session token on the next line",
    "none",
  ),
  "database.backup_s3_prefix": {
    kind: "text",
    schema: Type.String({ maxLength: 256 }),
    description: "what the names of all objects there begin with",
    fallback: "muster",
  },
  "database.backup_s3_region": {
    kind: "text",
    schema: Type.String({ pattern: "^[A-Za-z0-9-]{1,64}$" }),
    description: "its region",
    fallback: "us-east-1",
  },
  "database.backup_s3_address": choice(
    "where the bucket stands in its URLs: path: HOST/BUCKET; host: BUCKET.HOST",
    ["path", "host"],
    "path",
  ),
  "database.backup_encryption_key_file": path(
    "file from age-keygen; its last key encrypts these backups",
    "none",
  ),
  "database.backup_interval_h": integer(
    "hours between two backups of each replica set's data; 0: none but those that are asked for",
    0,
    8760,
    24,
  ),
  "database.backup_keep_days": integer(
    "days after which such a backup goes, unless it is the newest",
    1,
    36_500,
    7,
  ),
  "database.health_listen": {
    kind: "list",
    schema: LIST,
    description: "where load balancers ask how the databases of this host are: ADDR:PORT, or an empty list",
    defaultText: "port 8008 at the addresses of api_listen",
  },
  "database.port_listen": {
    kind: "list",
    schema: LIST,
    description:
      "IP addresses where this host has the ports of replica sets, which lead to whoever takes writes; or an empty list",
    defaultText: "those of api_listen, and loopback",
  },
  "database.end_with_agent": choice(
    "whether the databases that the agent keeps running end when it is stopped",
    ["on", "off"],
    "off",
  ),
  "database.patience_s": integer(
    "how long a database that takes writes may be busy with one command before another one takes its place",
    1,
    600,
    30,
  ),
  services: jsonList(
    "services to watch on this host, as a list in JSON: docs/SERVICES.md",
    SERVICES_PER_HOST_MAX,
  ),
  systems: jsonList(
    "programs, and images of virtual machines and containers, that instances may run on this host, as a list in JSON: docs/INSTANCES.md",
    SYSTEMS_PER_HOST_MAX,
  ),
  instances_path: path("folder for the disks of instances", "instances in the persistent path"),
  instances_home_mb: integer(
    "MiB that an instance may keep beside its disks; 0: as much as there is. Needs a file system with quotas for users",
    0,
    100_000_000,
    0,
  ),
  exports_path: path(
    "folder for copies of instances, which may be a mounted one",
    "exports in the persistent path",
  ),
  shared_path: path("folder for disks of instances that other hosts have, too, as by NFS", "none"),
  volume_group: optionalText(
    "volume group of LVM for disks of virtual machines (disk template plain): docs/VOLUMES.md",
    Type.String({ pattern: String.raw`^[\w+][\w+.-]{0,63}$` }),
  ),
  balancer_listen: optionalText(
    "address where this host balances the load of elastic clusters, 0.0.0.0 for all: docs/INSTANCES.md",
    Type.String({ minLength: 1, maxLength: 45 }),
  ),
  service_down_s: integer(
    "seconds after which a service that reports itself counts as down when it is silent",
    1,
    3600,
    60,
  ),
  "bootstrap.allow_from": list(
    "networks (CIDR), beside this host itself, that may bootstrap it before it has users",
  ),
  "bootstrap.callers": choice(
    "who may bootstrap this host before it has users; local: everybody on it, and bootstrap.allow_from; socket: only who can open its unix socket",
    ["local", "socket"],
    "local",
  ),
  "bootstrap.open_status": choice(
    "local: callers on this host see how far its bootstrap is without a login, also once it is in a cluster",
    ["off", "local"],
    "off",
  ),
  "bootstrap.clock_limit_ms": integer(
    "how far a joining host's clock may be off this one's",
    100,
    3_600_000,
    JOIN_CLOCK_OFFSET_MS_MAX,
  ),
  "backup.interval_h": integer(
    "hours between backups of the registry in the persistent path; 0: none",
    0,
    8760,
    6,
  ),
  "log.level": choice("minimum level of events to log", ["trace", "debug", "info", "warn", "error"], "info"),
  "log.format": choice(
    "auto: pretty on a terminal, else one JSON object per line",
    ["auto", "json", "pretty"],
    "auto",
  ),
  // Event loop stalls of 0.2 to 0.6 s were measured under load; the election timeout must exceed such a stall plus one
  // heartbeat interval, and by default tolerates 0.8 s. The tick equals the membership tick, so one wake-up serves
  // both. Heartbeats are most of an idle agent's cost. A follower that loses its connection to the leader, as when the
  // leader's process exits, does not wait for these timers.
  "raft.tick_ms": integer("length of a consensus tick", 5, 1000, 100),
  "raft.heartbeat_ms": integer("how often a leader tells that it lives", 5, 10_000, 1000),
  "raft.election_ms": integer(
    "silence before a voter stands for election, up to half as much more",
    50,
    60_000,
    1800,
  ),
  "disk.reserve_mb": integer(
    "MiB of the data folder's disk to keep free (at most 5 % of it); below, a leader takes no new writes",
    0,
    1_048_576,
    64,
  ),
  "sentinel.listen": {
    kind: "list",
    schema: LIST,
    description:
      "where clients of Redis ask who takes writes, as they ask a Sentinel: ADDR:PORT, or an empty list",
    defaultText: "ports 26379 and 8001 at the addresses of api_listen",
  },
  "sentinel.password_file": path(
    "file with the password that these clients have to send; without one any will do",
    "none",
  ),
  "ganeti.users": path(
    "users file of Ganeti's remote API on this host, read again when it changes: docs/api/ganeti.md",
    "none",
  ),
  "ganeti.domain_secret": path(
    "file with the secret of clusters that send instances to each other: docs/api/ganeti.md",
    "none",
  ),
  "senlin.webhooks_to": list(
    "networks (CIDR) that webhooks of elastic clusters may reach although they are this host, its link or its cloud's own: docs/SECURITY.md",
  ),
  "senlin.delete_in_use": choice(
    "what DELETE does to an elastic cluster with policies or receivers; refuse: 409; detach: deletes it, as Senlin did since 2019 and Heat needs it",
    ["refuse", "detach"],
    "refuse",
  ),
  "openstack.identity": choice(
    "whether OpenStack's clients may log in at /v3 as at Keystone: docs/api/senlin.md",
    ["on", "off"],
    "off",
  ),
  "password.scrypt_n": integer(
    "cost of a stored password (scrypt N, a power of two; beyond 16384 to 262144 the nearest of these)",
    1024,
    1_048_576,
    32_768,
  ),
} as const satisfies Record<string, Setting>;

export type SettingKey = keyof typeof TABLE;
export const SETTINGS: Readonly<Record<SettingKey, Setting>> = TABLE;
export const SETTING_KEYS = Object.keys(TABLE) as SettingKey[];

/** Returns a setting's environment variable: `log.level` → `MUSTER_LOG_LEVEL`. */
export function variableOf(key: string): string {
  return `MUSTER_${key.replaceAll(".", "_").toUpperCase()}`;
}

/** Returns a setting's command-line flag: `log.level` → `--log-level`. */
export function flagOf(key: string): string {
  return `--${key.replaceAll(/[._]/g, "-")}`;
}
