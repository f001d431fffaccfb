import { Type, type TSchema } from "typebox";

import { DEFAULT_DIRECTORY } from "#shared/acme/settings.ts";
import { S3_DEFAULTS } from "#shared/model/registry-backups.ts";
import { JOIN_CLOCK_OFFSET_MS_MAX } from "#shared/lib/limits.ts";
import { SecretName } from "#shared/model/instance-environment.ts";
import { IMAGES_PER_HOST_MAX } from "#shared/model/instance-reports.ts";
import { SERVICES_PER_HOST_MAX } from "#shared/model/service-reports.ts";
import { ACME_URL_CHARS_MAX, ENGINES_PER_HOST_MAX } from "#shared/registry/limits.ts";
import { BACKUP_KEEP_DAYS_DEFAULT } from "#shared/model/settings.ts";
import { PAUSE_S_MAX } from "#agent/ports/privileged.ts";
import { DEPLOYER_IMAGES_MB_DEFAULT } from "#shared/model/images.ts";
import { BACKUP_PAUSE_S_DEFAULT } from "#shared/model/instance-backups.ts";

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

const URL_SECRET = Type.With(SecretName, {
  description: "the name of a secret; store the URL with `muster secrets set NAME`",
});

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
  data_dir: { ...path("directory for all of the agent's data", ""), fallback: "/var/lib/muster" },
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
  api_advertise: list("API URLs to advertise instead of those in api_listen"),
  mesh_listen: list("where this agent listens for other agents: ADDR:PORT", ["0.0.0.0:9444", "[::]:9444"]),
  mesh_advertise: list("addresses (ADDR:PORT) to advertise to other agents instead of those in mesh_listen"),
  mesh_seeds: list("agents (NAME:PORT or ADDR:PORT) to contact to find members whose addresses have changed"),
  mesh_beacon: choice(
    "whether to search for unreachable members by multicast on the local network (239.255.94.44, port 9444/udp)",
    ["on", "off"],
    "on",
  ),
  persistent_path: path("directory for persistent data", "persist/ in data_dir"),
  ephemeral_path: path("directory for temporary data", "tmp/ in data_dir"),
  bigstore_path: path("directory on flash storage for large data", "none"),
  engines: jsonList(
    "databases on this host, as a JSON list; see docs/reference/HOST-FILE.md",
    ENGINES_PER_HOST_MAX,
  ),
  "database.backup_path": path(
    "directory for backups of databases, VMs, images and the registry, which may be on a mounted file system",
    "databases/ in persistent_path",
  ),
  "database.backup_s3_endpoint": optionalText(
    "URL of an S3 object store for backups, used instead of database.backup_path; see docs/guides/BACKUPS.md",
    Type.String({ minLength: 1, maxLength: 512 }),
  ),
  "database.backup_s3_bucket": optionalText(
    "existing S3 bucket for backups",
    Type.String({ pattern: "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$" }),
  ),
  "database.backup_s3_key_file": path(
    "file with ACCESS_KEY:SECRET_KEY for S3, and an optional session token on the next line",
    "none",
  ),
  "database.backup_s3_prefix": {
    kind: "text",
    schema: Type.String({ maxLength: 256 }),
    description: "prefix of all object names in the S3 bucket",
    fallback: S3_DEFAULTS.prefix,
  },
  "database.backup_s3_region": {
    kind: "text",
    schema: Type.String({ pattern: "^[A-Za-z0-9-]{1,64}$" }),
    description: "region of the S3 bucket",
    fallback: S3_DEFAULTS.region,
  },
  "database.backup_s3_address": choice(
    "S3 addressing style: path (HOST/BUCKET) or host (BUCKET.HOST)",
    ["path", "host"],
    "path",
  ),
  "database.backup_encryption_key_file": path(
    "key file created by age-keygen; backups are encrypted with the last key in the file",
    "none",
  ),
  "database.backup_interval_h": integer(
    "hours between automatic backups of each database; 0 disables them",
    0,
    8760,
    24,
  ),
  "database.backup_keep_days": integer(
    "days after which a database backup or a scheduled instance backup is deleted, unless it is the newest",
    1,
    36_500,
    BACKUP_KEEP_DAYS_DEFAULT,
  ),
  "database.health_listen": {
    kind: "list",
    schema: LIST,
    description:
      "where this host serves database health checks for load balancers: ADDR:PORT, or an empty list",
    defaultText: "port 8008 at the addresses of api_listen",
  },
  "database.port_listen": {
    kind: "list",
    schema: LIST,
    description:
      "IP addresses on which this host proxies each database's port to its primary; an empty list disables the proxy",
    defaultText:
      "the addresses of api_listen, and loopback; for a port that muster chose, the cluster address and loopback",
  },
  "database.end_with_agent": choice(
    "whether stopping the agent also stops the databases that it manages",
    ["on", "off"],
    "off",
  ),
  "database.busy_timeout_s": integer(
    "seconds that a primary may be busy with one command before the database fails over",
    1,
    600,
    30,
  ),
  services: jsonList(
    "services to monitor on this host, as a JSON list; see docs/reference/HOST-FILE.md",
    SERVICES_PER_HOST_MAX,
  ),
  images: jsonList(
    "images (programs, VMs and containers) that instances may run on this host, as a JSON list; see docs/reference/HOST-FILE.md",
    IMAGES_PER_HOST_MAX,
  ),
  instances_path: path("directory for the disks of instances", "instances/ in persistent_path"),
  trial: choice(
    "set by `muster dev`: run programs from the registry unisolated, and kill all workloads when the agent stops",
    ["on", "off"],
    "off",
  ),
  instances_home_mb: integer(
    "MiB of files that an instance may store outside its disks; 0 means unlimited; needs a file system with user quotas",
    0,
    100_000_000,
    0,
  ),
  instances_backup_pause_s: integer(
    "seconds for which a backup may pause the writes of a program or container; one that needs longer fails",
    1,
    PAUSE_S_MAX,
    BACKUP_PAUSE_S_DEFAULT,
  ),
  exports_path: path(
    "directory for instance exports, which may be on a mounted file system",
    "exports/ in persistent_path",
  ),
  shared_path: path(
    "directory for instance disks on storage that is shared with other hosts, such as NFS",
    "none",
  ),
  volume_group: optionalText(
    "LVM volume group for the disks of VMs that use the `plain` disk template; see docs/guides/VM-DISKS.md",
    Type.String({ pattern: String.raw`^[\w+][\w+.-]{0,63}$` }),
  ),
  balancer_listen: optionalText(
    "IP address on which this host's load balancer listens, 0.0.0.0 for all IPv4 addresses, :: for all addresses, or off; by default, a host that allows images uses an address of api_listen; see docs/reference/INSTANCE-BEHAVIOR.md",
    Type.String({ minLength: 1, maxLength: 45 }),
  ),
  balancer_ipv6: choice(
    "which ports and sites the load balancer also serves at all IPv6 addresses, unless balancer_listen is set; new means those of workloads created with 0.6.0 or later",
    ["new", "on", "off"],
    "new",
  ),
  balancer_threads: integer("the load balancer's threads; 0 means one per core, and at most 4", 0, 64, 0),
  trusted_proxies: list(
    "networks (CIDR) whose forwarding headers, such as X-Forwarded-For, the load balancer passes on; see docs/guides/SITES.md",
  ),
  workload_ports_from: list(
    "the networks (CIDR) that may connect to private ports, such as those of replicas, beside the cluster's members; see docs/guides/NETWORKS.md",
  ),
  workload_network: {
    kind: "text",
    schema: Type.String({ maxLength: 18 }),
    description:
      "the private /12 for the addresses of containers; auto avoids the hosts' routes; only for the whole cluster",
    fallback: "auto",
  },
  database_network: choice(
    "whether replicas and proxies talk through the encrypted tunnel, or directly over a network that you trust; only for the whole cluster",
    ["tunnel", "direct"],
    "tunnel",
  ),
  deployer_images_mb: integer(
    "the space that the images of each deployer may take, in MiB; only for the whole cluster; see docs/reference/SECURITY.md",
    1,
    2 ** 30,
    DEPLOYER_IMAGES_MB_DEFAULT,
  ),
  image_retention: choice(
    "whether to remove old unused image versions that `muster apply` added; auto is on; only for the whole cluster; see docs/guides/IMAGES.md",
    ["auto", "on", "off"],
    "auto",
  ),
  "acme.accept_terms": choice(
    "whether you accept the terms of service of the CA at acme.directory, which lets muster order certificates for sites; only for the whole cluster; see docs/guides/SITES.md",
    ["on", "off"],
    "off",
  ),
  "acme.directory": {
    kind: "text",
    schema: Type.String({
      maxLength: ACME_URL_CHARS_MAX,
      pattern: String.raw`^https://[\w.:[\]-]+(?:/[!-~]*)?$`,
      description: "an https URL without a login",
    }),
    description: "URL of the ACME directory of the CA for sites; only for the whole cluster",
    fallback: DEFAULT_DIRECTORY,
  },
  "acme.email": optionalText(
    "contact address for the CA; only for the whole cluster",
    Type.String({
      maxLength: 254,
      pattern: String.raw`^[\w.+'-]+@[\w-]+(?:\.[\w-]+)+$`,
      description: "one e-mail address",
    }),
  ),
  "acme.ca_file": path(
    "file with the PEM certificates to trust for acme.directory, instead of the public CAs",
    "none",
  ),
  "notify.webhook_secret": optionalText(
    "name of the secret with the URL to which issues are sent when they begin and end; only for the whole cluster; see docs/guides/MONITORING.md",
    URL_SECRET,
  ),
  "notify.min_severity": choice(
    "least severity of the issues that are sent to the webhook; only for the whole cluster",
    ["warning", "critical"],
    "warning",
  ),
  "notify.heartbeat_secret": optionalText(
    "name of the secret with a URL that the leader requests every minute; only for the whole cluster; see docs/guides/MONITORING.md",
    URL_SECRET,
  ),
  service_down_s: integer(
    "seconds without a heartbeat after which a service with a heartbeat check counts as down",
    1,
    3600,
    60,
  ),
  "bootstrap.allow_from": list(
    "networks (CIDR) from which remote clients may bootstrap this host (make it create or join a cluster)",
  ),
  "bootstrap.callers": choice(
    "who may bootstrap this host (make it create or join a cluster); local: root, the agent's user and the group muster on this host, and remote clients in bootstrap.allow_from; socket: only clients of the agent's unix socket",
    ["local", "socket"],
    "local",
  ),
  "bootstrap.open_status": choice(
    "set to local to let local clients read the bootstrap status without credentials, even after this host has joined a cluster",
    ["off", "local"],
    "off",
  ),
  "bootstrap.clock_limit_ms": integer(
    "maximum clock skew between a joining host and this host",
    100,
    3_600_000,
    JOIN_CLOCK_OFFSET_MS_MAX,
  ),
  "backup.interval_h": integer(
    "most hours between backups of a changed registry, in persistent_path and the backup store; 0 disables them",
    0,
    8760,
    6,
  ),
  "log.level": choice("minimum level of events to log", ["trace", "debug", "info", "warn", "error"], "info"),
  "log.format": choice(
    "log format; auto means pretty on a terminal, and otherwise one JSON object per line",
    ["auto", "json", "pretty"],
    "auto",
  ),
  // Event loop stalls of 0.2 to 0.6 s were measured under load; the election timeout must exceed such a stall plus one
  // heartbeat interval, and by default tolerates 0.8 s. The tick equals the membership tick, so one wake-up serves
  // both. Heartbeats are most of an idle agent's cost. A follower that loses its connection to the leader, as when the
  // leader's process exits, does not wait for these timers.
  "raft.tick_ms": integer("length of a consensus tick", 5, 1000, 100),
  "raft.heartbeat_ms": integer("interval between the leader's heartbeats", 5, 10_000, 1000),
  "raft.election_ms": integer(
    "time without a heartbeat before a voter starts an election, plus a random delay of up to 50 %",
    50,
    60_000,
    1800,
  ),
  "disk.reserve_mb": integer(
    "MiB to keep free on the disk of data_dir (at most 5 % of the disk); with less free space, the leader rejects writes",
    0,
    1_048_576,
    64,
  ),
  "sentinel.listen": {
    kind: "list",
    schema: LIST,
    description:
      "where this host serves the Sentinel protocol, which Redis clients use to find the primary: ADDR:PORT, or an empty list",
    defaultText: "ports 26379 and 8001 at the addresses of api_listen",
  },
  "sentinel.password_file": path(
    "file with the password that Sentinel clients must send; if unset, any password is accepted",
    "none",
  ),
  "ganeti.users": path(
    "users file of Ganeti's remote API on this host, reloaded when it changes; see docs/reference/api/ganeti.md",
    "none",
  ),
  "ganeti.domain_secret": path(
    "file with the shared secret for moving instances between clusters; see docs/reference/api/ganeti.md",
    "none",
  ),
  "senlin.webhooks_to": list(
    "networks (CIDR) that webhooks, of scaling groups and of notify.*, may reach despite the default block on loopback, link-local and cloud metadata addresses; see docs/reference/SECURITY.md",
  ),
  "senlin.delete_in_use": choice(
    "how the Senlin API handles deleting a scaling group that still has policies or receivers; refuse: respond with 409; detach: delete it anyway, which OpenStack Heat requires",
    ["refuse", "detach"],
    "refuse",
  ),
  "openstack.identity": choice(
    "whether OpenStack clients may log in through the Keystone-compatible API at /v3; see docs/reference/api/senlin.md",
    ["on", "off"],
    "off",
  ),
  "password.scrypt_n": integer(
    "cost of password hashing (scrypt N, a power of two, clamped to between 16384 and 262144)",
    1024,
    1_048_576,
    32_768,
  ),
} as const satisfies Record<string, Setting>;

export type SettingKey = keyof typeof TABLE;
export const SETTINGS: Readonly<Record<SettingKey, Setting>> = TABLE;
export const SETTING_KEYS = Object.keys(TABLE) as SettingKey[];

/** The current key of each renamed setting, for the message that refuses the old one. */
export const RENAMED_SETTINGS: Readonly<Record<string, SettingKey>> = {
  systems: "images",
  "database.patience_s": "database.busy_timeout_s",
};

/** Returns a setting's environment variable: `log.level` → `MUSTER_LOG_LEVEL`. */
export function variableOf(key: string): string {
  return `MUSTER_${key.replaceAll(".", "_").toUpperCase()}`;
}

/** Returns a setting's command-line flag: `log.level` → `--log-level`. */
export function flagOf(key: string): string {
  return `--${key.replaceAll(/[._]/g, "-")}`;
}
