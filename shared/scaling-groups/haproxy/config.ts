import type { Routes } from "#shared/scaling-groups/address-balancers.ts";
import type { Backend } from "#shared/scaling-groups/balancer-backends.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import {
  HOLD_DEFAULTS,
  HOLD_SCRIPT,
  HOLD_SCRIPT_FILE,
  holdFrontends,
  holdServer,
  ifHolding,
} from "./holding.ts";

// One HAProxy serves all of a host's groups, sites and addresses. Backends are set at runtime (Management Guide, 9.3),
// so a release needs no reload. Other changes need a new worker process, which takes the listening sockets from the old
// one. An old worker keeps its connections but cannot learn new backends, so it relays further requests to the new one.

/** HAProxy may run as another user. An open socket mode is safe: only it and the agent can enter the directory. */
const SOCKET_MODE = "666";

export const HAPROXY_PROGRAM = "haproxy";
export const ADMIN_SOCKET = "admin";
export const MASTER_SOCKET = "master";
export const CONFIG_FILE = "haproxy.cfg";
/** The backends' health, which a new worker takes over. */
export const STATE_FILE = "servers.state";
/** An empty ACL. A worker relays once the agent has added to it. `stopping` would also be true at a shutdown. */
export const REPLACED_FILE = "replaced.acl";
/** Runs HAProxy in master-worker mode, in the foreground. */
export const HAPROXY_ARGUMENTS = [
  "-W",
  "-db",
  "-S",
  `unix@${MASTER_SOCKET},mode,${SOCKET_MODE}`,
  "-f",
  CONFIG_FILE,
];

/** A frontend's default connection limit. */
export const CONNECTIONS_MAX = 8000;
/** The most threads that HAProxy gets by default. Each takes memory and wakes up for health checks. */
export const DEFAULT_THREADS_MAX = 4;
/** Nearly the longest timeout that HAProxy accepts. */
export const LONGEST_TIMEOUT_MS = 24 * 86_400_000;
/** The port of a server slot that has never had a backend. */
export const UNUSED_PORT = 1;
/** The transaction variable with the name of a request's pool. */
export const POOL_VARIABLE = "txn.pool";
/** The first backend rule of a frontend for HTTP requests. */
export const RELAY_RULE = `use_backend relay if { int(1) -m int -f ${REPLACED_FILE} }`;
const POOL_HEADER = "X-Muster-Pool";

export interface Bind {
  /** `::` covers IPv4 too, unless `isIpv6Only`. */
  readonly address: string;
  readonly port: number;
  readonly isIpv6Only?: true;
}

export interface Frontend {
  readonly name: string;
  readonly binds: readonly Bind[];
  readonly bindOptions?: string;
  readonly connectionsMax: number;
  readonly lines: readonly string[];
  /** The lists and maps that it names, by file name. */
  readonly files?: Readonly<Record<string, string>>;
}

/** One of HAProxy's `backend` sections, with a server slot for each instance. */
export interface Pool {
  readonly name: string;
  /** The way in which the requests arrive. */
  readonly entrance: "port" | "https" | "address";
  /** The scaling group or standalone instance. The ID is null while an address has no target. */
  readonly workload: { readonly id: string | null; readonly name: string };
  readonly isHttp: boolean;
  readonly lines: readonly string[];
  /** The options of the servers' health check, or null. */
  readonly check: string | null;
  /** The number of backends to expect. */
  readonly size: number;
  readonly routes: Routes;
}

export interface HaproxyPlan {
  readonly threads: number;
  readonly frontends: readonly Frontend[];
  readonly pools: readonly Pool[];
  /** Identifies the certificates. */
  readonly fingerprints: readonly string[];
}

/** The backend of each server slot, by pool. */
export type Servers = ReadonlyMap<string, readonly (Backend | null)[]>;

/** Returns the text by which a worker reports which plan it runs. The backends are no part of it. */
export function descriptionOf(plan: HaproxyPlan): string {
  return fnv1a64(JSON.stringify([plan.fingerprints, frontendFiles(plan), render(plan, new Map(), "")]));
}

export function frontendFiles({ frontends }: HaproxyPlan): Readonly<Record<string, string>> {
  const own = frontends.flatMap(({ files = {} }) => Object.entries(files));
  return { [HOLD_SCRIPT_FILE]: HOLD_SCRIPT, ...Object.fromEntries(own) };
}

export function haproxyConfig(plan: HaproxyPlan, servers: Servers): string {
  return render(plan, servers, descriptionOf(plan));
}

/** Returns the name of a listener, from which `parseBinds` restores it. */
export function nameOfBind({ address, port, isIpv6Only }: Bind): string {
  return `${address}_${port}${isIpv6Only ? "_only" : ""}`;
}

function render({ threads, frontends, pools }: HaproxyPlan, servers: Servers, description: string): string {
  const listening = frontends.filter(({ binds }) => binds.length > 0);
  const sections: readonly (readonly [string, readonly string[]])[] = [
    ["global", globalLines(threads, listening, description)],
    ["defaults", [...DEFAULTS, ...HOLD_DEFAULTS]],
    // From 3.3 on, HAProxy refuses a frontend with the name of a backend.
    ["frontend to-relay", RELAY_FRONTEND],
    ["backend relay", RELAY_BACKEND],
    ...holdFrontends(LONGEST_TIMEOUT_MS),
    ...listening.map((one) => [`frontend to-${one.name}`, frontendLines(one)] as const),
    ...pools.map((one) => [`backend ${one.name}`, poolLines(one, servers.get(one.name))] as const),
  ];
  const lines = sections.flatMap(([name, own]) => [name, ...own.map((line) => `  ${line}`)]);
  return `${["# Written by muster, which overwrites any change.", ...lines].join("\n")}\n`;
}

function globalLines(
  threads: number,
  frontends: readonly Frontend[],
  description: string,
): readonly string[] {
  const limits = frontends.map(({ connectionsMax }) => connectionsMax);
  // Each allowed connection takes 128 bytes in every worker. No frontend alone can use up the limit.
  const shared = Math.max(...limits, CONNECTIONS_MAX * (Math.max(threads, DEFAULT_THREADS_MAX) - 1));
  const sum = limits.reduce((total, limit) => total + limit, 0);
  return [
    `stats socket unix@${ADMIN_SOCKET} mode ${SOCKET_MODE} level admin expose-fd listeners`,
    `description ${description}`,
    `nbthread ${threads}`,
    `maxconn ${Math.max(Math.min(sum, shared + CONNECTIONS_MAX), CONNECTIONS_MAX)}`,
    "no strict-limits",
    // These versions leave their directory for an empty one unless they are dumpable, and then miss the relay's socket.
    ".if version_atleast(3.5-dev0)",
    "set-dumpable",
    ".endif",
    `hard-stop-after ${LONGEST_TIMEOUT_MS}ms`,
    // Newer versions end a worker after 50 reloads. The agent bounds the number of workers instead.
    "mworker-max-reloads 1000000",
    `server-state-file ${STATE_FILE}`,
    // Headers of 32 KiB fit into one buffer. HAProxy copies a whole buffer for each request that it may repeat.
    `tune.bufsize ${34 * 1024}`,
    // Checks that start together share wake-ups, and so do the timers of unused slots.
    "max-spread-checks 5ms",
    // An HTTP/2 client sends at most one window per round trip.
    `tune.h2.initial-window-size ${4 * 2 ** 20}`,
    "ssl-default-bind-options ssl-min-ver TLSv1.2",
    "ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20",
    "ssl-load-extra-files none",
    ...ifHolding([`lua-load-per-thread ${HOLD_SCRIPT_FILE}`]),
  ];
}

const DEFAULTS = [
  "timeout connect 3s",
  // Retry on another instance if one does not respond.
  "retries 3",
  "option redispatch 1",
  "option socket-stats",
];

/** The old worker has applied its frontend's rules, and keeps enforcing the client's timeouts. */
const RELAY_FRONTEND = [
  "mode http",
  "bind unix@relay accept-proxy",
  `timeout client ${LONGEST_TIMEOUT_MS}ms`,
  `http-request set-var(${POOL_VARIABLE}) req.hdr(${POOL_HEADER})`,
  `http-request del-header ${POOL_HEADER}`,
  `use_backend %[var(${POOL_VARIABLE})]`,
];
const RELAY_BACKEND = [
  "mode http",
  `timeout server ${LONGEST_TIMEOUT_MS}ms`,
  "option http-server-close",
  `http-request set-header ${POOL_HEADER} %[var(${POOL_VARIABLE})]`,
  "server successor unix@relay send-proxy-v2",
];

function frontendLines({ binds, bindOptions, connectionsMax, lines }: Frontend): readonly string[] {
  const bindLines = binds.map((bind) => {
    const family = bind.isIpv6Only ? "v6only" : bind.address === "::" && "v4v6";
    const words = [
      `bind ${hostInUrl(bind.address)}:${bind.port} name ${nameOfBind(bind)}`,
      family,
      bindOptions,
    ];
    return words.filter(Boolean).join(" ");
  });
  return [...bindLines, `maxconn ${connectionsMax}`, ...lines];
}

/** `servers` is undefined in a description, which leaves out all that changes at runtime. */
function poolLines(
  { isHttp, lines, check, routes }: Pool,
  servers: readonly (Backend | null)[] | undefined,
): readonly string[] {
  return [
    ...lines,
    // Without checks, a backend that started as down would stay down.
    ...(check === null ? [] : ["load-server-state-from-file global", `default-server ${check}`]),
    ...(servers ?? []).map((server, index) => {
      const target = server
        ? `${hostInUrl(server.address)}:${server.port}`
        : `127.0.0.1:${UNUSED_PORT} disabled`;
      return `server n${index + 1} ${target}`;
    }),
    ...holdServer({ isHttp, isOpen: servers !== undefined && routes.isAwaited === true }),
  ];
}
