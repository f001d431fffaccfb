import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import { ELASTIC_CLUSTER_NODES_MAX } from "#shared/registry/limits.ts";
import type { Backend } from "./balancer-backends.ts";
import type { BalancerSettings } from "./balancer-policy-settings.ts";

// Backends are set at runtime (Management Guide, 9.3), so connections survive when nodes come and go. Other changes
// need a new worker process, which takes the listening socket from the old one and starts with the same backends.

/** HAProxy may run as another user. An open socket mode is safe: only it and the agent can enter the directory. */
const SOCKET_MODE = "666";

export const ADMIN_SOCKET = "admin";
export const ADMIN_SOCKET_LINE = `stats socket unix@${ADMIN_SOCKET} mode ${SOCKET_MODE} level admin`;
export const MASTER_SOCKET = "master";
export const CONFIG_FILE = "haproxy.cfg";
/** The backends' health, which a new worker takes over. */
export const STATE_FILE = "servers.state";
/** Runs HAProxy in master-worker mode, in the foreground. */
export const HAPROXY_ARGUMENTS = [
  "-W",
  "-db",
  "-S",
  `unix@${MASTER_SOCKET},mode,${SOCKET_MODE}`,
  "-f",
  CONFIG_FILE,
];
/** HAProxy's default connection limit. Its service may open 65,536 files, and each connection takes two. */
export const CONNECTIONS_MAX = 8000;

/** The port of a server slot that has never had a backend. */
const UNUSED_PORT = 1;

export const TUNNEL_IDLE_TIMEOUT_MS = 3_600_000;

/** A connection whose peer has vanished is closed after about a minute. */
const KEEPALIVES = ["clitcpka", "srvtcpka"].flatMap((side) => [
  `option ${side}`,
  `${side}-idle 30s`,
  `${side}-intvl 10s`,
  `${side}-cnt 3`,
]);
/** Longer than HTTP clients keep an idle connection, so that they close it first. */
const INTERNAL_HTTP = ["timeout http-keep-alive 2m"];

export interface HaproxySpec {
  readonly balancing: BalancerSettings;
  readonly listen: string;
  /** Equal on all hosts, so that their persistence cookies match. */
  readonly key: string;
  /** Set if the clients are the cluster's own. Their requests pass unchanged. */
  readonly isInternal?: true;
  /** The only IP addresses that may connect. If null or omitted, all may. */
  readonly clients?: readonly string[] | null;
  /** The ports of an address's containers. HAProxy sees the one that a client asked for, before NAT. */
  readonly targetPorts?: TargetPorts | undefined;
}

interface TargetPorts {
  /** The ports that lead to the default backends. Null means any. */
  readonly first: readonly number[] | null;
  /** The ports that have backends of their own, with this many server slots each. */
  readonly further: readonly number[];
  readonly slots: number;
}

/** Returns the name of the section with a backend's server slot. */
export function poolOf({ furtherPort }: Pick<Backend, "furtherPort">): string {
  return furtherPort === undefined ? "nodes" : `port${furtherPort}`;
}

/** Returns the text by which a worker reports which spec it runs: the port and a hash. */
export function descriptionOf(spec: HaproxySpec): string {
  return `${spec.balancing.port} ${fnv1a64(haproxyConfig(spec, null))}`;
}

/**
 * Builds HAProxy's configuration.
 * @param servers The backend of each server slot. Null gives the file of a standalone HAProxy, exactly as 0.4 wrote it.
 */
export function haproxyConfig(spec: HaproxySpec, servers: readonly (Backend | null)[] | null): string {
  const { listen, key, balancing, isInternal, clients, targetPorts } = spec;
  const { port, connectionsMax, clientMs, nodeMs, isHttp, method, cookie, monitor } = balancing;
  const tunnelMs = Math.max(TUNNEL_IDLE_TIMEOUT_MS, nodeMs);
  const ofNodes = servers?.filter((server) => server?.furtherPort === undefined);
  const maxConnections = connectionsMax > 0 ? connectionsMax : CONNECTIONS_MAX;
  const isDualStack = listen === "::";
  const check =
    monitor === null
      ? ""
      : ` check inter ${monitor.everyS}s fastinter 1s downinter 1s fall ${monitor.fall} rise 1${monitor.isTls ? " check-ssl verify none" : ""}`;
  return sections({
    global: [
      `${ADMIN_SOCKET_LINE}${servers === null ? "" : " expose-fd listeners"}`,
      `maxconn ${maxConnections}`,
      "no strict-limits",
      ...(servers === null
        ? []
        : [
            `description ${descriptionOf(spec)}`,
            `hard-stop-after ${tunnelMs}ms`,
            `server-state-file ${STATE_FILE}`,
          ]),
    ],
    defaults: [
      `mode ${isHttp ? "http" : "tcp"}`,
      "timeout connect 3s",
      `timeout client ${clientMs}ms`,
      `timeout server ${nodeMs}ms`,
      `timeout tunnel ${tunnelMs}ms`,
      // Retry on another node if one does not respond.
      "retries 3",
      "option redispatch 1",
      ...(isHttp
        ? [...(isInternal ? INTERNAL_HTTP : ["option forwardfor"]), "timeout http-request 10s"]
        : []),
      ...(isInternal ? KEEPALIVES : []),
      // An old worker that closed an idle connection could cross with the client's next request.
      ...(isHttp && servers !== null ? ["option idle-close-on-response"] : []),
    ],
    "frontend clients": [
      `bind ${hostInUrl(listen)}:${port}${isDualStack ? " v4v6" : ""}`,
      `maxconn ${maxConnections}`,
      ...admissionOf(clients),
      ...dispatchOf(port, targetPorts),
      "default_backend nodes",
    ],
    "backend nodes": [
      `balance ${method}`,
      ...(method === "source" ? ["hash-type consistent"] : []),
      ...(isHttp
        ? [
            "retry-on conn-failure empty-response",
            "http-request disable-l7-retry unless { method GET HEAD OPTIONS }",
          ]
        : []),
      ...(cookie === null
        ? []
        : [
            `dynamic-cookie-key ${key}`,
            `cookie ${cookie.name} ${cookie.isOwn ? "insert indirect" : "prefix"} nocache dynamic`,
          ]),
      ...(monitor === null ? [] : [`timeout check ${monitor.timeoutS}s`]),
      ...(monitor === null || monitor.http === null
        ? []
        : [
            "option httpchk",
            // By default, HAProxy resets the connection after the headers, which many servers log as an error.
            ...(servers === null ? [] : ["http-check connect default linger"]),
            `http-check send meth ${monitor.http.method} uri '${monitor.http.path}'`,
            `http-check expect status ${monitor.http.codes}`,
          ]),
      ...(servers === null
        ? [`server-template n ${ELASTIC_CLUSTER_NODES_MAX} ${targetOf()}${check}`]
        : [
            // Without checks, a backend that started as down would stay down.
            ...(monitor === null ? [] : ["load-server-state-from-file global"]),
            ...Array.from(
              { length: ELASTIC_CLUSTER_NODES_MAX },
              (_, index) => `server n${index + 1} ${targetOf(ofNodes?.[index])}${check}`,
            ),
          ]),
    ],
    ...furtherSectionsOf(targetPorts, servers ?? []),
  });
}

function targetOf(server?: Backend | null): string {
  return server ? `${hostInUrl(server.address)}:${server.port}` : `127.0.0.1:${UNUSED_PORT} disabled`;
}

function dispatchOf(ownPort: number, ports: TargetPorts | undefined): readonly string[] {
  if (ports === undefined) return [];
  const { first, further } = ports;
  const known = first && [ownPort, ...first, ...further].map((port) => `acl known dst_port ${port}`);
  return [
    // A further port may not speak HTTP. The default backends keep their mode.
    ...(further.length > 0 ? ["mode tcp"] : []),
    ...(known ? [...known, "tcp-request connection reject unless known"] : []),
    ...further.map((furtherPort) => `use_backend ${poolOf({ furtherPort })} if { dst_port ${furtherPort} }`),
  ];
}

function furtherSectionsOf(ports: TargetPorts | undefined, servers: readonly (Backend | null)[]) {
  const { further = [], slots = 0 } = ports ?? {};
  const entries = further.map((furtherPort) => {
    const [pool, own] = [poolOf({ furtherPort }), servers.filter((one) => one?.furtherPort === furtherPort)];
    const lines = Array.from(
      { length: slots },
      (_, index) => `server ${pool}-${index + 1} ${targetOf(own[index])}`,
    );
    return [`backend ${pool}`, ["mode tcp", "balance roundrobin", ...lines]] as const;
  });
  return Object.fromEntries(entries);
}

function admissionOf(clients: HaproxySpec["clients"]): readonly string[] {
  if (!clients) return [];
  return [...clients.map((address) => `acl own src ${address}`), "tcp-request connection reject unless own"];
}

export function sections(all: Readonly<Record<string, readonly string[]>>): string {
  const lines = Object.entries(all).flatMap(([name, own]) => [name, ...own.map((line) => `  ${line}`)]);
  return `${["# Made by muster, which makes it anew.", ...lines].join("\n")}\n`;
}

/** One of HAProxy's preallocated server slots. */
export interface Slot extends Backend {
  readonly id: string;
  readonly name: string;
  /** Whether the HAProxy server slot is enabled, and so receives requests while healthy. */
  readonly isOpen: boolean;
  /** The slot's line for `STATE_FILE`. */
  readonly state: string;
}

/** The `srv_admin_state` bit for maintenance. A different bit marks servers disabled in the configuration. */
const FORCED_MAINTENANCE = 1;

/** Parses HAProxy's server slots from the output of `show servers state`. */
export function parseServerSlots(output: string): readonly Slot[] {
  const [, head = "", ...lines] = output.split("\n");
  const names = head.replace(/^# /, "").split(" ");
  const [pool, id, name, address, port, state] = [
    "be_name",
    "srv_id",
    "srv_name",
    "srv_addr",
    "srv_port",
    "srv_admin_state",
  ].map((one) => names.indexOf(one)) as [number, number, number, number, number, number];
  return lines.flatMap((line) => {
    const fields = line.split(" ");
    const [isPool, furtherPort] = /^(?:nodes|port(\d+))$/.exec(fields[pool] ?? "") ?? [];
    if (fields.length < names.length || !isPool) return [];
    return [
      {
        id: fields[id] ?? "",
        name: fields[name] ?? "",
        address: fields[address] ?? "",
        port: Number(fields[port]),
        ...(furtherPort && { furtherPort: Number(furtherPort) }),
        isOpen: (Number(fields[state]) & FORCED_MAINTENANCE) === 0,
        state: line,
      },
    ];
  });
}

/** Returns the content of `STATE_FILE`, which begins with the version of its format. */
export function serverStateFile(slots: readonly Slot[]): string {
  return `${["1", ...slots.flatMap(({ isOpen, state }) => (isOpen ? state : []))].join("\n")}\n`;
}

/** Returns the workers' pids from the master's `show proc`, which lists the current worker first. */
export function parseWorkerPids(output: string): readonly string[] {
  return [...output.matchAll(/^(\d+) +worker /gm)].map(([, pid = ""]) => pid);
}

/** Returns the master's number of attempted reloads from its `show proc`. */
export function parseReloads(output: string): number {
  return Number(/^\d+ +master +(\d+)/m.exec(output)?.[1]);
}

/** Returns a worker's `descriptionOf` from its `show info`, or null for a standalone HAProxy. */
export function parseDescription(output: string): string | null {
  return /^description: (.+)$/m.exec(output)?.[1] ?? null;
}

/** Returns the commands that print the statistics of those slots that may have requests. */
export function slotStatCommands(slots: readonly Slot[]): readonly string[] {
  return slots.flatMap((slot) => (slot.port === UNUSED_PORT ? [] : `show stat ${poolOf(slot)} 4 ${slot.id}`));
}

/** Returns the names of the slots with requests or connections in progress, from the output of `show stat`. */
export function parseBusySlots(output: string): ReadonlySet<string> {
  const rows = output.split("\n").map((line) => line.split(","));
  return new Set(rows.flatMap(([, name = "", , , sessions]) => (Number(sessions) > 0 ? name : [])));
}

/** Returns the commands that make HAProxy route to exactly these backends. A `busy` slot keeps its address. */
export function slotUpdateCommands(
  slots: readonly Slot[],
  backends: readonly Backend[],
  busy: ReadonlySet<string> = new Set(),
): readonly string[] {
  const keyOf = (one: Backend): string => `${poolOf(one)} ${one.address} ${one.port}`;
  const missing = new Map(backends.map((backend) => [keyOf(backend), backend]));
  const closed = slots.flatMap((slot) => {
    // The first enabled HAProxy server slot for a backend is kept. Any duplicate is disabled.
    const isDesired = slot.isOpen && missing.delete(keyOf(slot));
    return slot.isOpen && !isDesired ? [`set server ${poolOf(slot)}/${slot.name} state maint`] : [];
  });
  const free = Map.groupBy(
    slots.filter(({ name, isOpen }) => !isOpen && !busy.has(name)),
    poolOf,
  );
  const opened = [...missing.values()].flatMap((backend) => {
    const slot = free.get(poolOf(backend))?.shift();
    if (slot === undefined) return [];
    const server = `set server ${poolOf(slot)}/${slot.name}`;
    return [`${server} addr ${backend.address} port ${backend.port}`, `${server} state ready`];
  });
  return [...opened, ...closed];
}
