import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { isIP, isIPv4 } from "node:net";
import { join, resolve } from "node:path";

import { isMistypedAddress } from "#shared/lib/mistyped-ip-address.ts";

import type { TSchema } from "typebox";
import { Value } from "typebox/value";

import type { StoragePaths } from "#agent/ports/inventory.ts";
import type { BucketSetting, DatabaseBackupSetting } from "#agent/ports/database-backups.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { SystemSetting } from "#agent/ports/instances.ts";
import type { ApiListener, SocketAddress } from "#agent/ports/listen-address.ts";
import type { ServiceSetting } from "#shared/services/service-config.ts";

import {
  listenersCollide,
  expandDualStack,
  parseApiListener,
  parseNetwork,
  parseHostPort,
  parseSocketAddress,
  type Network,
} from "./address.ts";
import { parseEngine, findEngineConflicts } from "./engines.ts";
import type { RawSettings } from "./raw-settings.ts";
import { parseServiceEntry, findServiceConflicts } from "./services.ts";
import { parseSystem, findSystemConflicts } from "./operating-systems.ts";
import { flagOf, SETTING_KEYS, SETTINGS, type SettingKey } from "./schema.ts";

/** Validated, complete agent configuration. Paths are absolute. */
export interface Config {
  readonly name: string;
  readonly dataDir: string;
  readonly api: { readonly listen: readonly ApiListener[]; readonly advertise: readonly string[] };
  readonly mesh: {
    readonly listen: readonly SocketAddress[];
    readonly advertise: readonly SocketAddress[];
    readonly seeds: readonly { readonly host: string; readonly port: number }[];
    readonly beacon: boolean;
  };
  readonly paths: StoragePaths;
  readonly engines: readonly EngineSetting[];
  readonly database: {
    readonly busyTimeoutMs: number;
    readonly endWithAgent: boolean;
    readonly backups: DatabaseBackupSetting;
    /** Listeners for load balancers' health checks of this host's databases. */
    readonly healthListen: readonly SocketAddress[];
    /** IP addresses on which this host serves the proxy ports of replica sets. */
    readonly portListen: readonly string[];
  };
  readonly services: readonly ServiceSetting[];
  readonly instances: {
    readonly systems: readonly SystemSetting[];
    readonly directory: string;
    readonly exports: string;
    /** Storage quota per instance, excluding its disks; 0 means unlimited. */
    readonly homeMb: number;
    /** Directory for instance disks on shared storage; null if there is none. */
    readonly shared: string | null;
    readonly volumeGroup: string | null;
  };
  /** Listen address of the load balancer for elastic clusters; null disables it. */
  readonly balancer: string | null;
  /** Sentinel-protocol listeners where Redis clients discover the primary; an empty list disables them. */
  readonly sentinel: { readonly listen: readonly SocketAddress[]; readonly passwordFile: string | null };
  /** Time without a report after which a self-reporting service counts as down. */
  readonly serviceDownMs: number;
  readonly bootstrap: {
    readonly allowFrom: readonly Network[];
    /** Whether bootstrap is allowed only through the unix socket. */
    readonly socketOnly: boolean;
    readonly openStatus: boolean;
    readonly clockLimitMs: number;
  };
  readonly backup: { readonly intervalMs: number };
  readonly log: {
    readonly level: "trace" | "debug" | "info" | "warn" | "error";
    readonly format: "auto" | "json" | "pretty";
  };
  /** A heartbeat and an election timeout are whole numbers of ticks. */
  readonly raft: {
    readonly tickMs: number;
    readonly heartbeatTicks: number;
    readonly electionTicks: number;
  };
  readonly disk: { readonly reserveBytes: number };
  readonly password: { readonly scryptN: number };
  readonly senlin: {
    /** Networks that webhooks may reach in addition to those allowed by default. */
    readonly webhooksTo: readonly Network[];
    /** Whether elastic clusters that still have policies or receivers can be deleted. */
    readonly deletesInUse: boolean;
  };
  /** File paths; null if not configured. */
  readonly ganeti: { readonly users: string | null; readonly domainSecret: string | null };
  readonly openstack: { readonly identity: boolean };
}

/** The effective settings in config file form, for `--print-config`. Loading them reproduces the configuration. */
export type EffectiveSettings = Readonly<Partial<Record<SettingKey, unknown>>>;

export type ConfigResult =
  | { readonly config: Config; readonly effective: EffectiveSettings }
  | { readonly problems: readonly string[] };

/**
 * Minimum ratio of election timeout to heartbeat interval. Heartbeats use TCP, so they are delayed rather than lost;
 * the timeout must cover one interval plus a stall of the leader's event loop or the network.
 */
const ELECTION_PER_HEARTBEAT_MIN = 1.5;

/** Default ports of Redis Sentinel and of Redis Enterprise's Sentinel-compatible service. */
const SENTINEL_PORTS = [26_379, 8001];
/** Patroni's default port. */
const HEALTH_PORT = 8008;

/** Builds a `Config` from raw settings, or returns all validation errors, each naming its source. */
export function resolveConfig(raw: RawSettings, hostname: string): ConfigResult {
  const problems: string[] = [];
  const origin = (key: SettingKey): string => raw.get(key)?.origin ?? `${key} (default)`;
  const addProblem = (key: SettingKey, rule: string): void => void problems.push(`${origin(key)}: ${rule}`);

  const values: Partial<Record<SettingKey, unknown>> = {};
  for (const key of SETTING_KEYS) {
    const { schema, fallback } = SETTINGS[key];
    const given = raw.has(key) ? raw.get(key)?.value : key === "name" ? hostname : fallback;
    // Strip the trailing dot of a fully qualified DNS name.
    const value = key === "name" && typeof given === "string" ? given.replace(/\.$/, "") : given;
    if (value === undefined) continue;
    const violation = firstSchemaError(schema, value);
    if (violation === null) values[key] = value;
    else addProblem(key, violation);
  }
  if (problems.length > 0) return { problems };

  const text = (key: SettingKey): string => values[key] as string;
  const integer = (key: SettingKey): number => values[key] as number;
  const list = (key: SettingKey): readonly string[] => values[key] as string[];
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

  const dataDir = resolve(text("data_dir"));
  const path = (key: SettingKey, fallback: string): string => resolve((values[key] as string) ?? fallback);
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
      persistent: path("persistent_path", join(dataDir, "persist")),
      ephemeral: path("ephemeral_path", join(dataDir, "tmp")),
      bigstore: values.bigstore_path === undefined ? null : path("bigstore_path", ""),
    },
    engines: parseObjectList("engines", parseEngine),
    database: {
      busyTimeoutMs: integer("database.patience_s") * 1000,
      endWithAgent: values["database.end_with_agent"] === "on",
      healthListen:
        values["database.health_listen"] === undefined
          ? []
          : parseList("database.health_listen", socketAddress),
      portListen:
        values["database.port_listen"] === undefined
          ? []
          : parseList("database.port_listen", (item) =>
              isIP(item) === 0 ? `${item} is not an IP address` : { address: item },
            ).map(({ address }) => address),
      backups: {
        place: path(
          "database.backup_path",
          join(path("persistent_path", join(dataDir, "persist")), "databases"),
        ),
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
      systems: parseObjectList("systems", parseSystem),
      directory: path("instances_path", join(path("persistent_path", join(dataDir, "persist")), "instances")),
      homeMb: integer("instances_home_mb"),
      exports: path("exports_path", join(path("persistent_path", join(dataDir, "persist")), "exports")),
      shared: values.shared_path === undefined ? null : path("shared_path", ""),
      volumeGroup: (values.volume_group as string | undefined) ?? null,
    },
    balancer: (values.balancer_listen as string | undefined) ?? null,
    sentinel: {
      listen: values["sentinel.listen"] === undefined ? [] : parseList("sentinel.listen", socketAddress),
      passwordFile:
        values["sentinel.password_file"] === undefined ? null : path("sentinel.password_file", ""),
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
    ganeti: {
      users: values["ganeti.users"] === undefined ? null : path("ganeti.users", ""),
      domainSecret: values["ganeti.domain_secret"] === undefined ? null : path("ganeti.domain_secret", ""),
    },
    openstack: { identity: values["openstack.identity"] === "on" },
  };
  if (problems.length > 0) return { problems };
  for (const [key, rule] of findConflicts(config)) addProblem(key, rule);
  return problems.length > 0
    ? { problems }
    : {
        config: withDefaultListeners(config, values),
        effective: effectiveSettings(values, config),
      };
}

function withDefaultListeners(config: Config, given: EffectiveSettings): Config {
  const { api, mesh, engines, sentinel, database } = config;
  const chosen = [...sentinel.listen, ...database.healthListen];
  const all = [...api.listen, ...mesh.listen, ...chosen, ...engines.map(({ listen }) => listen)];
  const onIpv4 = all.flatMap((at) => ("address" in at && isIPv4(at.address) ? [at.port] : []));
  const taken = new Set(onIpv4);
  const expanded = {
    ...config,
    api: { ...api, listen: expandDualStack(api.listen, taken) },
    mesh: { ...mesh, listen: expandDualStack(mesh.listen, taken) },
  };
  const forClients = (
    key: SettingKey,
    listen: readonly SocketAddress[],
    ports: readonly number[],
  ): readonly SocketAddress[] =>
    given[key] === undefined
      ? listenersOnApiAddresses(expanded, chosen, ports)
      : expandDualStack(listen, taken);
  return {
    ...expanded,
    sentinel: { ...sentinel, listen: forClients("sentinel.listen", sentinel.listen, SENTINEL_PORTS) },
    database: {
      ...database,
      healthListen: forClients("database.health_listen", database.healthListen, [HEALTH_PORT]),
      portListen:
        given["database.port_listen"] === undefined
          ? defaultProxyAddresses(expanded.api)
          : database.portListen,
    },
  };
}

/**
 * Returns the API's addresses plus loopback. If the API is already on loopback, nothing is added, because several
 * agents may share a machine.
 */
function defaultProxyAddresses({ listen }: Config["api"]): readonly string[] {
  const addresses = [...new Set(listen.flatMap((at) => (at.type === "tcp" ? [at.address] : [])))];
  const isOnHost = addresses.some((address) => /^(127\.|::1$|0\.0\.0\.0$|::$)/.test(address));
  return isOnHost ? addresses : [...addresses, "127.0.0.1", "::1"];
}

/**
 * Returns default listeners on the API's addresses, so that any API client can also discover the primary. Skips sockets
 * that other settings use.
 */
function listenersOnApiAddresses(
  { api, mesh, engines }: Config,
  chosen: readonly SocketAddress[],
  ports: readonly number[],
): readonly SocketAddress[] {
  const tcp = api.listen.flatMap((at) => (at.type === "tcp" ? [at] : []));
  const addresses = [...new Set(tcp.map(({ address }) => address))];
  const taken = [...tcp, ...mesh.listen, ...chosen, ...engines.map(({ listen }) => listen)];
  return ports
    .flatMap((port) => addresses.map((address) => ({ address, port })))
    .filter((at) => !taken.some((other) => listenersCollide(other, at)));
}

function firstSchemaError(schema: TSchema, value: unknown): string | null {
  const first = Value.Errors(schema, value)[0];
  if (first === undefined) return null;
  const formatted = JSON.stringify(value);
  if (first.keyword === "enum") {
    const { allowedValues } = first.params as { allowedValues: readonly unknown[] };
    return `${formatted} is none of ${allowedValues.join(", ")}`;
  }
  if (first.keyword === "pattern")
    return `${formatted} is not a host name; give this host one (--name, or hostnamectl)`;
  return `${formatted} ${first.message}`;
}

function isErrorList(parsed: object): parsed is readonly string[] {
  return Array.isArray(parsed);
}

function parseUrl(item: string): URL | string {
  const url = URL.canParse(item) ? new URL(item) : null;
  const plain = url !== null && /^https?:$/.test(url.protocol) && url.pathname === "/" && url.search === "";
  // Check the raw host, because the URL parser reads 010 as octal 8.
  const host = /^https?:\/\/([^/:?#]+)/i.exec(item)?.[1] ?? "";
  return plain && url.username === "" && !isMistypedAddress(host)
    ? url
    : `${item} is not a URL like https://HOST:PORT`;
}

/** Yields errors for settings that are valid individually but conflict with each other. */
function* findConflicts(config: Config): Generator<readonly [SettingKey, string]> {
  const { api, mesh, paths, bootstrap, raft, password } = config;
  if (api.listen.length === 0) yield ["api_listen", "needs at least one listener"];
  if (mesh.listen.length === 0) yield ["mesh_listen", "needs at least one address"];

  const unixPaths = api.listen.flatMap((listener) => (listener.type === "unix" ? [listener.path] : []));
  if (new Set(unixPaths).size < unixPaths.length) yield ["api_listen", "names a unix socket twice"];

  if (bootstrap.socketOnly && unixPaths.length === 0)
    yield ["bootstrap.callers", "socket needs a unix socket in api_listen"];
  if (bootstrap.socketOnly && bootstrap.allowFrom.length > 0)
    yield ["bootstrap.allow_from", "must be empty while bootstrap.callers is socket"];

  const sockets: { readonly key: SettingKey; readonly at: SocketAddress; readonly shown: string }[] = [];
  for (const listener of api.listen) {
    if (listener.type === "unix") continue;
    const formatted = `${listener.scheme}://${hostInUrl(listener.address)}:${listener.port}`;
    sockets.push({ key: "api_listen", at: listener, shown: formatted });
  }
  for (const at of mesh.listen) {
    sockets.push({ key: "mesh_listen", at, shown: `${hostInUrl(at.address)}:${at.port}` });
  }
  for (const { name, listen } of config.engines) {
    const formatted = `${hostInUrl(listen.address)}:${listen.port} of ${name}`;
    sockets.push({ key: "engines", at: listen, shown: formatted });
  }
  for (const [key, listen] of [
    ["sentinel.listen", config.sentinel.listen],
    ["database.health_listen", config.database.healthListen],
  ] as const)
    for (const at of listen) sockets.push({ key, at, shown: `${hostInUrl(at.address)}:${at.port}` });
  for (const [index, socket] of sockets.entries()) {
    const other = sockets.slice(0, index).find(({ at }) => listenersCollide(at, socket.at));
    if (other !== undefined) {
      yield [socket.key, `${socket.shown} is the same place as ${other.shown} (${flagOf(other.key)})`];
    }
  }

  for (const rule of findEngineConflicts(config.engines)) yield ["engines", rule];
  for (const rule of findServiceConflicts(config.services, config.engines)) yield ["services", rule];
  for (const rule of findSystemConflicts(config.instances.systems)) yield ["systems", rule];
  if (config.balancer !== null && isIP(config.balancer) === 0)
    yield ["balancer_listen", `${config.balancer} is not an IP address`];
  const directories: readonly (readonly [SettingKey, string | null])[] = [
    ["data_dir", config.dataDir],
    ["persistent_path", paths.persistent],
    ["ephemeral_path", paths.ephemeral],
    ["bigstore_path", paths.bigstore],
    ["instances_path", config.instances.directory],
    ["exports_path", config.instances.exports],
    ["database.backup_path", config.database.backups.place],
    ["shared_path", config.instances.shared],
    ...config.engines.map(({ workDir }) => ["engines", workDir] as const),
  ];
  for (const [index, [key, directory]] of directories.entries()) {
    const other = directories
      .slice(0, index)
      .find(([purpose, earlier]) => earlier === directory && purpose !== "engines");
    if (directory !== null && other !== undefined) yield [key, `${directory} is the ${other[0]} already`];
  }

  if (!Number.isInteger(raft.heartbeatTicks)) {
    yield ["raft.heartbeat_ms", `must be a multiple of raft.tick_ms (${raft.tickMs})`];
  }
  if (!Number.isInteger(raft.electionTicks)) {
    yield ["raft.election_ms", `must be a multiple of raft.tick_ms (${raft.tickMs})`];
  }
  if (raft.electionTicks < ELECTION_PER_HEARTBEAT_MIN * raft.heartbeatTicks) {
    yield ["raft.election_ms", `must be at least ${ELECTION_PER_HEARTBEAT_MIN} times raft.heartbeat_ms`];
  }
  if (!Number.isInteger(Math.log2(password.scryptN))) yield ["password.scrypt_n", "must be a power of two"];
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
  const endpoint = URL.parse(of("endpoint"));
  const isPlain =
    endpoint !== null && /^https?:$/.test(endpoint.protocol) && endpoint.href === `${endpoint.origin}/`;
  if (of("endpoint") !== "" && !isPlain)
    addProblem(
      "database.backup_s3_endpoint",
      "must be a URL like https://s3.example.com, without a path or login",
    );
  if (missing.length > 0 || !isPlain) return null;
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
    ...(config.paths.bigstore === null ? {} : { bigstore_path: config.paths.bigstore }),
    instances_path: config.instances.directory,
    exports_path: config.instances.exports,
    "database.backup_path": config.database.backups.place,
    ...(config.instances.shared === null ? {} : { shared_path: config.instances.shared }),
    ...(config.instances.volumeGroup === null ? {} : { volume_group: config.instances.volumeGroup }),
    ...(config.sentinel.passwordFile === null
      ? {}
      : { "sentinel.password_file": config.sentinel.passwordFile }),
    ...(config.ganeti.users === null ? {} : { "ganeti.users": config.ganeti.users }),
    ...(config.ganeti.domainSecret === null ? {} : { "ganeti.domain_secret": config.ganeti.domainSecret }),
  };
  const given = SETTING_KEYS.filter((key) => effective[key] !== undefined);
  return Object.fromEntries(given.map((key) => [key, effective[key]]));
}
