import type { Part } from "#test/bench/markdown-report.ts";
import { readParts } from "#test/bench/report.ts";
import { formatFigure } from "#test/bench/statistics.ts";

// Selects the benchmark results shown in docs/reference/MEASURED.md.

/** Selects a benchmark result by label and unit, and optionally by a substring of its chapter title. */
type FigureSelector = readonly [what: string, unit: string, chapter?: string];
type Row = readonly [
  text: string,
  part: string,
  own: FigureSelector,
  other?: readonly [name: string, figure: FigureSelector],
];

const MANY = "50 clients";

/** What users wait for. */
const WAITS: readonly Row[] = [
  [
    "failover after a Redis primary is killed",
    "failover-engines",
    ["redis, kill -9 of its process, p50", "ms"],
    ["Sentinel, set to 2.5 s", ["Redis Sentinel, kill -9 of the primary, down after 2500 ms, p50", "ms"]],
  ],
  [
    "failover after a Redis primary's host crashes",
    "failover-engines",
    ["redis, kill -9 of its host's agent and databases, p50", "ms"],
  ],
  [
    "failover after a Tarantool primary is killed",
    "failover-engines",
    ["tarantool, kill -9 of its process, p50", "ms"],
  ],
  [
    "failover after a Tarantool primary's host crashes",
    "failover-engines",
    ["tarantool, kill -9 of its host's agent and databases, p50", "ms"],
  ],
  ["start of 100 programs on one host", "programs", ["muster, start", "s"], ["Nomad", ["Nomad, start", "s"]]],
  ["their release, 25 at a time", "programs", ["muster, release", "s"], ["Nomad", ["Nomad, release", "s"]]],
  ["drain of their host to two others", "programs", ["muster, drain", "s"], ["Nomad", ["Nomad, drain", "s"]]],
  [
    "an image's import and first container",
    "containers",
    ["muster, import and first container", "s"],
    ["podman", ["podman, import and first container", "s"]],
  ],
  [
    "start of a further container",
    "containers",
    ["muster, a further container, p50", "s"],
    ["podman", ["podman, a further container, p50", "s"]],
  ],
];

const ROWS: readonly Row[] = [
  [
    "agent startup, until the API responds",
    "start",
    ["muster, a later start", "ms"],
    ["muster 0.1.0", ["muster 0.1.0, a later start", "ms"]],
  ],
  ["bootstrap of a three-agent cluster", "formation", ["three idle agents form a cluster", "ms"]],
  [
    "memory of an idle agent",
    "idle",
    ["muster", "MB of memory (RSS)"],
    ["etcd", ["etcd", "MB of memory (RSS)"]],
  ],
  ["CPU use of an idle agent", "idle", ["muster", "% of a core"], ["etcd", ["etcd", "% of a core"]]],
  [
    "32 clients read a list of 3 database nodes",
    "reads",
    ["muster, 3 nodes", "req/s"],
    ["muster 0.1.0", ["muster 0.1.0, 3 nodes", "req/s"]],
  ],
  ["32 clients read a list of 1,000 database nodes", "reads", ["muster, 1000 nodes", "req/s"]],
  ["a changed setting reaches 30 agents", "settings", ["median", "ms"]],
  ["duration of a job that sets a tag", "jobs", ["1 client, p50", "ms"]],
  [
    "startup with 100,000 records, until a write is acknowledged",
    "records",
    ["startup, until a write is acknowledged", "ms", "100,000"],
  ],
  ["agent memory with 100,000 records", "records", ["memory after the start (RSS)", "MB", "100,000"]],
  [
    "failover after the leader is killed",
    "failover",
    ["leader killed → first write acknowledged, p50", "ms"],
  ],
  [
    "one of 20 agents killed, until all detect it",
    "twenty",
    ["muster, kill -9 → detected by all", "ms"],
    ["Serf", ["Serf, LAN defaults, kill -9 → detected by all", "ms"]],
  ],
  [
    "one of 20 agents frozen, until all detect it",
    "twenty",
    ["muster, SIGSTOP → detected by all", "ms"],
    ["Serf", ["Serf, LAN defaults, SIGSTOP → detected by all", "ms"]],
  ],
  [
    "recovery of 30 agents",
    "many",
    ["muster, 30 agents", "s after a power outage"],
    ["Serf", ["Serf, LAN defaults, 30 agents", "s after a power outage"]],
  ],
  ["cost of that recovery", "many", ["muster, 30 agents", "s of CPU per agent until then"]],
  [
    "redis-py finds the new primary after a kill",
    "clients",
    ["muster, primary killed, redis-py, p50", "ms"],
    ["Sentinel", ["Redis Sentinel, primary killed, redis-py, p50", "ms"]],
  ],
  [
    "redis-py finds the new primary after a switchover",
    "clients",
    ["muster, switchover, redis-py, p50", "ms"],
    ["Sentinel", ["Redis Sentinel, switchover, redis-py, p50", "ms"]],
  ],
  [
    "CPU use of an idle Redis primary, one of 3",
    "idle-databases",
    ["all, per primary", "% of a core", "with 3 "],
  ],
  [
    "CPU use of an idle Redis primary, one of 30",
    "idle-databases",
    ["all, per primary", "% of a core", "with 30 "],
  ],
  [
    "load balancer of 30 idle applications",
    "balancer",
    ["with 4 threads, as on any larger host", "MB of memory (PSS)"],
  ],
  ["its CPU use", "balancer", ["with 4 threads, as on any larger host", "% of a core"]],
  [
    "its CPU time per HTTPS request",
    "balancer",
    ["HTTP/1.1, muster", "µs"],
    ["minimal HAProxy", ["HTTP/1.1, a minimal configuration", "µs"]],
  ],
  ["agent with 30 idle databases", "idle-databases", ["agent", "MB of memory (RSS)", "with 30 "]],
  ["agent with 3 databases on an overloaded host", "busy", ["largest agent", "MB of memory (peak RSS)"]],
  ["applying one of 300 replica sets", "configuration", ["300 databases", "ms to apply one"]],
  [
    "migration of a 128 MiB VM with a 64 MiB disk",
    "machines",
    ["migration time, n = 20, p50", "ms", "(file)"],
  ],
  ["VM downtime during migration", "machines", ["VM downtime, p50", "ms", "(file)"]],
  [
    "a scaling group grows to 500 no-op instances",
    "senlin",
    ["a scaling group resized to 500 instances until it is ACTIVE", "ms"],
  ],
];

const PROXY: readonly Row[] = [
  [
    "GET throughput, 50 clients",
    "forwarding",
    ["GET, through muster", "req/s", "redis-benchmark"],
    ["HAProxy", ["GET, through HAProxy (TCP)", "req/s", "redis-benchmark"]],
  ],
  [
    "memory after load",
    "forwarding",
    ["muster's proxy", "MB of memory (RSS)"],
    ["HAProxy", ["HAProxy", "MB of memory (RSS)"]],
  ],
  [
    "SET throughput with durability `safe`, 50 clients",
    "forwarding",
    ["SET, through muster, safe", "req/s", MANY],
    ["directly, with WAIT", ["SET and WAIT, directly", "req/s", MANY]],
  ],
  [
    "p99 of a quiet database, beside four readers of 1 MB values from another",
    "forwarding",
    ["beside 4 readers of 1 MB values, through muster, p99", "ms"],
    ["HAProxy", ["beside 4 readers of 1 MB values, through HAProxy, p99", "ms"]],
  ],
];

const [KILLED, LOST] = ["kill -9", "host stop"];

const POSTGRES: readonly Row[] = [
  [
    "failover after the primary is killed",
    "postgres",
    ["muster, p50", "ms", KILLED],
    ["defaults", ["Patroni, defaults, p50", "ms", KILLED]],
  ],
  [
    "the same failover",
    "postgres",
    ["muster, p50", "ms", KILLED],
    ["fastest", ["Patroni, fastest, restarting in place, p50", "ms", KILLED]],
  ],
  [
    "failover after its host is lost",
    "postgres",
    ["muster, p50", "ms", LOST],
    ["defaults", ["Patroni, defaults, p50", "ms", LOST]],
  ],
  [
    "the same failover",
    "postgres",
    ["muster, p50", "ms", LOST],
    ["fastest", ["Patroni, fastest, p50", "ms", LOST]],
  ],
  ...["read and write", "read only"].map((workload): Row => [
    `pgbench, ${workload}`,
    "postgres",
    [`${workload}, muster's proxy`, "transactions/s"],
    ["through HAProxy", [`${workload}, HAProxy to Patroni`, "transactions/s"]],
  ]),
];

const NETWORK: readonly Row[] = [
  ...["an open", "a new"].map((connection): Row => [
    `a call between containers of one host, on ${connection} connection`,
    "network",
    [`muster, one host, a call on ${connection} connection`, "µs"],
    ["podman", [`podman, one host, a call on ${connection} connection`, "µs"]],
  ]),
  [
    "throughput between two hosts, with `wireguard-go`",
    "network",
    ["muster, two hosts, throughput, WireGuard (wireguard-go)", "MB/s"],
    ["0.6.0, in clear text", ["muster 0.6.0, two hosts, throughput, in clear text", "MB/s"]],
  ],
  [
    "from `apply` until a container's program runs",
    "network",
    ["muster, from apply until a container's program runs", "ms"],
    ["0.6.0", ["muster 0.6.0, from apply until a container's program runs", "ms"]],
  ],
  ["the slowest plan among 300 modelled hosts", "network", ["a host's plan, the longest", "ms"]],
];

export const networkRows = (): readonly (readonly string[])[] => cellsOf(NETWORK);
export const postgresRows = (): readonly (readonly string[])[] => cellsOf(POSTGRES);
export const waitRows = (): readonly (readonly string[])[] => cellsOf(WAITS);
export const measuredRows = (): readonly (readonly string[])[] => cellsOf(ROWS);
export const proxyRows = (): readonly (readonly string[])[] => cellsOf(PROXY);

/** Figures from different machines cannot be compared, so all in a table must come from one kind of processor. */
function cellsOf(rows: readonly Row[]): readonly (readonly string[])[] {
  const names = [...new Set(rows.map(([, name]) => name))];
  if (new Set(names.map((name) => partOf(name).machine.split(",")[0])).size > 1)
    throw new Error(
      `a table's results come from several machines; run these parts on one: ${names.join(",")}`,
    );
  return rows.map(([text, name, own, other]) => {
    const part = partOf(name);
    const hasPeer =
      other !== undefined &&
      !part.figures.some(([chapter]) => chapter.endsWith(`${other[0]} is not installed`));
    const compared = hasPeer ? `${other[0]}: ${formatCell(part, other[1])}` : "";
    return [text, formatCell(part, own), compared, `[${name}](results/bench.md#${name})`];
  });
}

export function writeRows(): readonly (readonly string[])[] {
  const part = partOf("commit");
  const products = ["muster", "muster 0.1.0", "etcd with TLS and login", "etcd", "minimal Node.js server"];
  return products.map((name) => {
    const columns: readonly FigureSelector[] = [
      [`${name}, p50`, "ms", "1 client, warm"],
      [name, "writes/s", "64 clients, warm"],
      [name, "µs of leader CPU per write", "64 clients, cold"],
      [name, "µs of leader CPU per write", "64 clients, warm"],
    ];
    return [name, ...columns.map((figure) => formatFigure(valueOf(part, figure)))];
  });
}

function partOf(name: string): Part {
  const part = readParts().find((one) => one.part === name);
  if (part === undefined) throw new Error(`${name} was not measured`);
  return part;
}

function formatCell(part: Part, figure: FigureSelector): string {
  return `${formatFigure(valueOf(part, figure))} ${figure[1]}`;
}

function valueOf({ part, figures }: Part, [what, unit, chapter = ""]: FigureSelector): number {
  const [, , value] =
    figures.find((one) => one[0].includes(chapter) && one[1] === what && one[3] === unit) ?? [];
  if (typeof value !== "number") throw new Error(`${part} has no figure: ${what}, ${unit}`);
  return value;
}
