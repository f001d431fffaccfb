import { isIP } from "node:net";
import { join, resolve } from "node:path";

import { parseS3Endpoint } from "#shared/model/registry-backups.ts";
import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";

import { Value } from "typebox/value";

import type { BucketSetting } from "#agent/ports/backup-store.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";

import { isWorkloadRange } from "#shared/model/network-range.ts";
import {
  parseApiListener,
  parseNetwork,
  parseHostPort,
  parseSocketAddress,
  type Network,
} from "./address-parsers.ts";
import type { Config, EffectiveSettings } from "./config.ts";
import { findConflicts } from "./conflicts.ts";
import { withDefaultListeners } from "./default-listeners.ts";
import { parseEngine } from "./database-engine-settings.ts";
import type { RawSettings, Resolved } from "./raw-settings.ts";
import { parseServiceEntry } from "./monitored-service-settings.ts";
import { parseImageSetting } from "./guest-os-settings.ts";
import { SETTING_KEYS, SETTINGS, type SettingKey } from "./schema.ts";
import { TRAITS } from "./setting-traits.ts";

export type ConfigResult = Resolved | { readonly problems: readonly string[] };

/** Builds a `Config` from raw settings, or returns all validation errors, each naming its source. */
export function resolveConfig(raw: RawSettings, hostname: string): ConfigResult {
  const problems: string[] = [];
  const origin = (key: SettingKey): string => raw.get(key)?.origin ?? `${key} (default)`;
  const addProblem = (key: SettingKey, rule: string): void => void problems.push(`${origin(key)}: ${rule}`);

  const values: Partial<Record<SettingKey, unknown>> = {};
  for (const key of SETTING_KEYS) {
    const { fallback } = SETTINGS[key];
    const given = raw.has(key) ? raw.get(key)?.value : key === "name" ? hostname : fallback;
    // Strip the trailing dot of a fully qualified DNS name.
    const value = key === "name" && typeof given === "string" ? given.replace(/\.$/, "") : given;
    if (value === undefined) continue;
    const violation = firstSchemaError(key, value);
    if (violation === null) values[key] = value;
    else addProblem(key, violation);
    if (TRAITS[key].isClusterOnly && (raw.get(key)?.source ?? "cluster") !== "cluster")
      addProblem(key, "can be set only for the whole cluster, with `muster config set` or a manifest");
  }
  if (problems.length > 0) return { problems };

  const text = (key: SettingKey): string => values[key] as string;
  const integer = (key: SettingKey): number => values[key] as number;
  const list = (key: SettingKey): readonly string[] => (values[key] as string[] | undefined) ?? [];
  const parseList = <T>(key: SettingKey, parse: (item: string) => T | string): T[] =>
    list(key).flatMap((item) => {
      const parsed = parse(item);
      if (typeof parsed !== "string") return [parsed];
      addProblem(key, parsed);
      return [];
    });
  const parseObjectList = <T extends object>(
    key: SettingKey,
    parse: (item: unknown, number: number) => T | readonly string[],
  ): T[] =>
    (values[key] as unknown[]).flatMap((item, index) => {
      const parsed = parse(item, index + 1);
      if (!isErrorList(parsed)) return [parsed];
      for (const rule of parsed) addProblem(key, rule);
      return [];
    });
  const socketAddress = (item: string): SocketAddress | string =>
    parseSocketAddress(item) ?? `${item} is not ADDR:PORT (an IP address, IPv6 in brackets, and a port)`;
  const network = (item: string): Network | string =>
    parseNetwork(item) ?? `${item} is not a network like 10.0.0.0/8`;
  const rangeOf = (item: string): string | null => {
    if (isWorkloadRange(item)) return item;
    if (item !== "auto")
      addProblem("workload_network", `${item} is neither auto nor a private /12, like 10.208.0.0/12`);
    return null;
  };

  const dataDir = resolve(text("data_dir"));
  const path = (key: SettingKey, fallback: string): string => resolve((values[key] as string) ?? fallback);
  const optionalPath = (key: SettingKey): string | null =>
    values[key] === undefined ? null : resolve(text(key));
  const persistent = path("persistent_path", join(dataDir, "persist"));
  const bucket = parseBucket(values, addProblem);
  const config: Config = {
    name: text("name"),
    dataDir,
    api: {
      listen: parseList("api_listen", parseApiListener),
      advertise: parseList("api_advertise", parseUrl).map((url) => url.origin),
    },
    mesh: {
      listen: parseList("mesh_listen", socketAddress),
      advertise: parseList("mesh_advertise", socketAddress),
      seeds: parseList(
        "mesh_seeds",
        (item) => parseHostPort(item) ?? `${item} is not NAME:PORT or ADDR:PORT (IPv6 in brackets)`,
      ),
      beacon: values["mesh_beacon"] === "on",
    },
    paths: {
      persistent,
      ephemeral: path("ephemeral_path", join(dataDir, "tmp")),
      bigstore: optionalPath("bigstore_path"),
    },
    engines: parseObjectList("engines", parseEngine),
    database: {
      busyTimeoutMs: integer("database.busy_timeout_s") * 1000,
      endWithAgent: values["database.end_with_agent"] === "on",
      healthListen: parseList("database.health_listen", socketAddress),
      portListen: parseList("database.port_listen", (item) =>
        isIP(item) === 0 ? `${item} is not an IP address` : { address: item },
      ).map(({ address }) => address),
      isPortListenDefault: values["database.port_listen"] === undefined,
      backups: {
        place: path("database.backup_path", join(persistent, "databases")),
        ...(bucket === null ? {} : { bucket }),
        ...(values["database.backup_encryption_key_file"] !== undefined && {
          encryptionKeyFile: path("database.backup_encryption_key_file", ""),
        }),
        intervalMs: integer("database.backup_interval_h") * 3_600_000,
        keepMs: integer("database.backup_keep_days") * 86_400_000,
      },
    },
    services: parseObjectList("services", parseServiceEntry),
    instances: {
      imageSettings: parseObjectList("images", parseImageSetting),
      directory: path("instances_path", join(persistent, "instances")),
      isTrial: values.trial === "on",
      homeMb: integer("instances_home_mb"),
      backupPauseS: integer("instances_backup_pause_s"),
      exports: path("exports_path", join(persistent, "exports")),
      shared: optionalPath("shared_path"),
      volumeGroup: (values.volume_group as string | undefined) ?? null,
    },
    balancer: (values.balancer_listen as string | undefined) ?? null,
    balancing: {
      threads: integer("balancer_threads"),
      ipv6: values.balancer_ipv6 as Config["balancing"]["ipv6"],
      trusted: parseList("trusted_proxies", parseCidr).flat(),
    },
    network: {
      admitted: parseList("workload_ports_from", parseAdmitted).flat(),
      range: rangeOf(text("workload_network")),
      hasDirectDatabases: values.database_network === "direct",
      privateListeners: (["sentinel.listen", "database.health_listen"] as const).filter(
        (key) => values[key] === undefined,
      ),
    },
    sentinel: {
      listen: parseList("sentinel.listen", socketAddress),
      passwordFile: optionalPath("sentinel.password_file"),
    },
    serviceDownMs: integer("service_down_s") * 1000,
    bootstrap: {
      allowFrom: parseList("bootstrap.allow_from", network),
      socketOnly: values["bootstrap.callers"] === "socket",
      openStatus: values["bootstrap.open_status"] === "local",
      clockLimitMs: integer("bootstrap.clock_limit_ms"),
    },
    backup: { intervalMs: integer("backup.interval_h") * 3_600_000 },
    log: {
      level: values["log.level"] as Config["log"]["level"],
      format: values["log.format"] as Config["log"]["format"],
    },
    raft: {
      tickMs: integer("raft.tick_ms"),
      heartbeatTicks: integer("raft.heartbeat_ms") / integer("raft.tick_ms"),
      electionTicks: integer("raft.election_ms") / integer("raft.tick_ms"),
    },
    disk: { reserveBytes: integer("disk.reserve_mb") * 1024 * 1024 },
    password: { scryptN: integer("password.scrypt_n") },
    senlin: {
      webhooksTo: parseList("senlin.webhooks_to", network),
      deletesInUse: values["senlin.delete_in_use"] === "detach",
    },
    ganeti: { users: optionalPath("ganeti.users"), domainSecret: optionalPath("ganeti.domain_secret") },
    acme: { caFile: optionalPath("acme.ca_file") },
    openstack: { identity: values["openstack.identity"] === "on" },
  };
  if (problems.length > 0) return { problems };
  for (const [key, rule] of findConflicts(config)) addProblem(key, rule);
  if (problems.length > 0) return { problems };
  return { raw, config: withDefaultListeners(config, values), effective: effectiveSettings(values, config) };
}

export function firstSchemaError(key: SettingKey, value: unknown): string | null {
  const first = Value.Errors(SETTINGS[key].schema, value)[0];
  if (first === undefined) return null;
  const formatted = JSON.stringify(value);
  if (first.keyword === "enum") {
    const { allowedValues } = first.params as { allowedValues: readonly unknown[] };
    return `${formatted} is not one of ${allowedValues.join(", ")}`;
  }
  if (first.keyword === "pattern" && key === "name")
    return `${formatted} is not a valid host name; set one with --name or \`hostnamectl\``;
  const { description } = SETTINGS[key].schema as { readonly description?: string };
  if (first.keyword === "pattern" && description !== undefined) return `${formatted} is not ${description}`;
  return `${formatted} ${first.message}`;
}

function isErrorList(parsed: object): parsed is readonly string[] {
  return Array.isArray(parsed);
}

/** Returns the networks that an item of `workload_ports_from` adds to the members, or an error message. */
function parseAdmitted(item: string): readonly string[] | string {
  const parsed = item === "members" ? [] : parseCidr(item);
  return typeof parsed === "string" ? `${item} is neither \`members\` nor a network like 10.0.0.0/8` : parsed;
}

/** Returns a list of the one network in the form that nftables and HAProxy read, or an error message. */
function parseCidr(item: string): readonly string[] | string {
  const network = item.includes("%") ? null : parseNetwork(item);
  return network === null
    ? `${item} is not a network like 10.0.0.0/8`
    : [`${network.address}/${network.prefixLength}`];
}

function parseUrl(item: string): URL | string {
  const url = URL.parse(item);
  const plain = url !== null && /^https?:$/.test(url.protocol) && url.pathname === "/" && url.search === "";
  // Check the raw host, because the URL parser reads 010 as octal 8.
  const host = /^https?:\/\/([^/:?#]+)/i.exec(item)?.[1] ?? "";
  return plain && url.username === "" && !isMistypedAddress(host)
    ? url
    : `${item} is not a URL like https://HOST:PORT`;
}

function parseBucket(
  values: EffectiveSettings,
  addProblem: (key: SettingKey, rule: string) => void,
): BucketSetting | null {
  const of = (name: "endpoint" | "bucket" | "key_file" | "prefix" | "region" | "address"): string =>
    (values[`database.backup_s3_${name}`] as string | undefined) ?? "";
  const needed = ["endpoint", "bucket", "key_file"] as const;
  const missing = needed.filter((name) => of(name) === "");
  if (missing.length === needed.length) return null;
  for (const name of missing)
    addProblem(`database.backup_s3_${name}`, "is needed for backups in an object store");
  const endpoint = parseS3Endpoint(of("endpoint"));
  if (of("endpoint") !== "" && typeof endpoint === "string")
    addProblem("database.backup_s3_endpoint", endpoint);
  if (missing.length > 0 || typeof endpoint === "string") return null;
  return {
    endpoint,
    region: of("region"),
    bucket: of("bucket"),
    prefix: of("prefix"),
    inHostName: of("address") === "host",
    keyFile: resolve(of("key_file")),
  };
}

function effectiveSettings(values: EffectiveSettings, config: Config): EffectiveSettings {
  const effective: EffectiveSettings = {
    ...values,
    data_dir: config.dataDir,
    persistent_path: config.paths.persistent,
    ephemeral_path: config.paths.ephemeral,
    bigstore_path: config.paths.bigstore ?? undefined,
    instances_path: config.instances.directory,
    exports_path: config.instances.exports,
    "database.backup_path": config.database.backups.place,
    shared_path: config.instances.shared ?? undefined,
    volume_group: config.instances.volumeGroup ?? undefined,
    "sentinel.password_file": config.sentinel.passwordFile ?? undefined,
    "acme.ca_file": config.acme.caFile ?? undefined,
    "ganeti.users": config.ganeti.users ?? undefined,
    "ganeti.domain_secret": config.ganeti.domainSecret ?? undefined,
  };
  const given = SETTING_KEYS.filter((key) => effective[key] !== undefined);
  return Object.fromEntries(given.map((key) => [key, effective[key]]));
}
