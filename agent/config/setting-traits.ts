import type { SettingKey } from "./schema.ts";

/** How a setting behaves in a running cluster. */
interface Traits {
  /** Why the setting cannot be stored in the registry. */
  readonly hostOnly?: string;
  /** No host or host group may have a value of its own. */
  readonly isClusterOnly?: true;
  /** The agent applies a change while it runs. agent/wiring/ must pass such a setting on through `LiveSettings`. */
  readonly isLive?: true;
  /** A difference between hosts is an issue, unless the registry assigns it to a group or host. */
  readonly isUniform?: true;
  /** The value is a path, which the registry may name only where root allows it. */
  readonly path?: "directory" | "file";
}

const IDENTITY: Traits = { hostOnly: "it describes one host's identity, addresses or data directories" };
const PROGRAMS: Traits = { hostOnly: "it names programs to run, which only root may allow" };
const BEFORE_JOIN: Traits = { hostOnly: "it applies only before a host has joined a cluster" };
const RESTART: Traits = {};
const LIVE: Traits = { isLive: true };
const CLUSTER_ONLY: Traits = { isLive: true, isClusterOnly: true };
const UNIFORM: Traits = { isLive: true, isUniform: true };

export const TRAITS: Readonly<Record<SettingKey, Traits>> = {
  data_dir: IDENTITY,
  name: IDENTITY,
  api_listen: IDENTITY,
  api_advertise: IDENTITY,
  mesh_listen: IDENTITY,
  mesh_advertise: IDENTITY,
  mesh_seeds: RESTART,
  mesh_beacon: RESTART,
  persistent_path: IDENTITY,
  ephemeral_path: IDENTITY,
  bigstore_path: IDENTITY,
  engines: PROGRAMS,
  "database.backup_path": { ...LIVE, path: "directory" },
  "database.backup_s3_endpoint": UNIFORM,
  "database.backup_s3_bucket": UNIFORM,
  "database.backup_s3_key_file": { ...LIVE, path: "file" },
  "database.backup_s3_prefix": UNIFORM,
  "database.backup_s3_region": LIVE,
  "database.backup_s3_address": LIVE,
  "database.backup_encryption_key_file": { ...UNIFORM, path: "file" },
  "database.backup_interval_h": UNIFORM,
  "database.backup_keep_days": UNIFORM,
  "database.health_listen": LIVE,
  "database.port_listen": LIVE,
  "database.end_with_agent": LIVE,
  "database.busy_timeout_s": UNIFORM,
  services: PROGRAMS,
  images: PROGRAMS,
  instances_path: IDENTITY,
  trial: { hostOnly: "it turns off the isolation of programs" },
  instances_home_mb: RESTART,
  instances_backup_pause_s: LIVE,
  exports_path: { ...RESTART, path: "directory" },
  shared_path: { ...RESTART, path: "directory" },
  volume_group: RESTART,
  balancer_listen: RESTART,
  balancer_ipv6: LIVE,
  balancer_threads: LIVE,
  trusted_proxies: LIVE,
  workload_ports_from: LIVE,
  workload_network: CLUSTER_ONLY,
  database_network: CLUSTER_ONLY,
  deployer_images_mb: CLUSTER_ONLY,
  image_retention: CLUSTER_ONLY,
  "acme.accept_terms": CLUSTER_ONLY,
  "acme.directory": CLUSTER_ONLY,
  "acme.email": CLUSTER_ONLY,
  "acme.ca_file": { ...UNIFORM, path: "file" },
  "notify.webhook_secret": CLUSTER_ONLY,
  "notify.min_severity": CLUSTER_ONLY,
  "notify.heartbeat_secret": CLUSTER_ONLY,
  service_down_s: UNIFORM,
  "bootstrap.allow_from": BEFORE_JOIN,
  "bootstrap.callers": BEFORE_JOIN,
  "bootstrap.open_status": LIVE,
  "bootstrap.clock_limit_ms": LIVE,
  "backup.interval_h": LIVE,
  "log.level": LIVE,
  "log.format": LIVE,
  "raft.tick_ms": { ...RESTART, isUniform: true },
  "raft.heartbeat_ms": { ...RESTART, isUniform: true },
  "raft.election_ms": { ...RESTART, isUniform: true },
  "disk.reserve_mb": LIVE,
  "sentinel.listen": LIVE,
  "sentinel.password_file": { ...UNIFORM, path: "file" },
  "ganeti.users": { ...LIVE, path: "file" },
  "ganeti.domain_secret": { ...LIVE, path: "file" },
  "senlin.webhooks_to": {
    ...LIVE,
    hostOnly: "it lets API users reach a host's local services, which only root may allow",
  },
  "senlin.delete_in_use": UNIFORM,
  "openstack.identity": UNIFORM,
  "password.scrypt_n": RESTART,
};

export function isSettingKey(name: string): name is SettingKey {
  return Object.hasOwn(TRAITS, name);
}

/** Settings of one unit are applied together or not at all, so that no backup reaches a bucket unencrypted. */
export function unitOf(key: string): string {
  return /^(?:database\.backup_|raft\.|sentinel\.)/.exec(key)?.[0] ?? key;
}
