import type { Part } from "#test/bench/markdown-report.ts";
import { readParts } from "#test/bench/report.ts";
import { formatFigure } from "#test/bench/statistics.ts";

// Selects the benchmark results shown in docs/MEASURED.md.

/** The benchmark machines, keyed by their letter in docs/MEASURED.md. */
const MACHINES = { A: "2 × AMD EPYC", B: "2 × Intel(R) Xeon(R) Processor @ 2.00GHz" };

/** Selects a benchmark result by label and unit, and optionally by a substring of its chapter title. */
type FigureSelector = readonly [what: string, unit: string, chapter?: string];
type Row = readonly [
  text: string,
  part: string,
  own: FigureSelector,
  other?: readonly [name: string, figure: FigureSelector],
];

const MUSTER = "muster (PUT over HTTP/1.1)";
const ETCD = "etcd (put over gRPC)";
const SECURED_ETCD = "etcd, members encrypted, with a login";
const MANY = "50 clients";

const ROWS: readonly Row[] = [
  ["an agent starts, until its API answers", "start", ["a later start", "ms"]],
  ["three idle agents become a cluster", "formation", ["three idle agents → three completed", "ms"]],
  [
    "memory of an idle agent",
    "idle",
    ["muster", "MB of memory (RSS)"],
    ["etcd", ["etcd", "MB of memory (RSS)"]],
  ],
  ["its processor time", "idle", ["muster", "% of a core"], ["etcd", ["etcd", "% of a core"]]],
  [
    "a write: three voters, one client",
    "commit",
    [`${MUSTER}, 1 client, p50`, "ms"],
    ["etcd", [`${ETCD}, 1 client, p50`, "ms"]],
  ],
  [
    "writes of 64 clients",
    "commit",
    [`${MUSTER}, 64 clients`, "writes/s"],
    ["etcd", [`${ETCD}, 64 clients`, "writes/s"]],
  ],
  [
    "the same",
    "commit",
    [`${MUSTER}, 64 clients`, "writes/s"],
    ["etcd with encryption and a login", [`${SECURED_ETCD}, 64 clients`, "writes/s"]],
  ],
  ["32 clients read a list of 1,000 nodes", "reads", ["1000 nodes", "req/s"]],
  ["a job that sets a tag, until it has succeeded", "jobs", ["1 client, p50", "ms"]],
  [
    "a start with 100,000 records, until a write is answered",
    "records",
    ["a start, until a write is answered", "ms", "100,000"],
  ],
  ["memory with these", "records", ["memory after the start (RSS)", "MB", "100,000"]],
  [
    "leader killed, until the next write",
    "failover",
    ["leader killed → first write acknowledged, p50", "ms"],
  ],
  [
    "one of 20 agents killed, until all know",
    "twenty",
    ["muster, kill -9 → known to all", "ms"],
    ["Serf", ["Serf, LAN defaults, kill -9 → known to all", "ms"]],
  ],
  [
    "one of 20 frozen, until all know",
    "twenty",
    ["muster, SIGSTOP → known to all", "ms"],
    ["Serf", ["Serf, LAN defaults, SIGSTOP → known to all", "ms"]],
  ],
  [
    "30 agents are back",
    "many",
    ["muster, 30 agents", "s after a power cut"],
    ["Serf", ["Serf, LAN defaults, 30 agents", "s after a power cut"]],
  ],
  [
    "Redis master killed, until another takes a write",
    "failover-engines",
    ["redis, kill -9 of its process, p50", "ms"],
    ["Sentinel, set to 2.5 s", ["Redis Sentinel, kill -9 of the master, down after 2500 ms, p50", "ms"]],
  ],
  ["the same, with all on its host", "failover-engines", ["redis, kill -9 of all on its host, p50", "ms"]],
  ["Tarantool master killed", "failover-engines", ["tarantool, kill -9 of its process, p50", "ms"]],
  [
    "the same, with all on its host",
    "failover-engines",
    ["tarantool, kill -9 of all on its host, p50", "ms"],
  ],
  [
    "redis-py finds the next master after a kill",
    "clients",
    ["muster, master killed, redis-py, p50", "ms"],
    ["Sentinel", ["Redis Sentinel, master killed, redis-py, p50", "ms"]],
  ],
  [
    "the same after a planned switch",
    "clients",
    ["muster, planned switch, redis-py, p50", "ms"],
    ["Sentinel", ["Redis Sentinel, planned switch, redis-py, p50", "ms"]],
  ],
  [
    "SET of 50 clients at a database's port",
    "forwarding",
    ["SET, through muster", "req/s", MANY],
    ["HAProxy", ["SET, through HAProxy (TCP)", "req/s", MANY]],
  ],
  [
    "the same with the promise `safe`",
    "forwarding",
    ["SET, through muster, safe", "req/s", MANY],
    ["directly, with WAIT", ["SET and WAIT, directly", "req/s", MANY]],
  ],
  [
    "a guest of 128 MiB migrates with a disk of 64 MiB",
    "machines",
    ["a migration, of 20, p50", "ms", "(file)"],
  ],
  ["it is silent meanwhile for", "machines", ["the guest is silent, p50", "ms", "(file)"]],
  [
    "an elastic cluster grows to 500 nodes that run nothing",
    "senlin",
    ["a cluster scaled to 500 nodes until it is ACTIVE", "ms"],
  ],
];

export function measuredRows(): readonly (readonly string[])[] {
  const parts = readParts();
  return ROWS.map(([text, name, own, other]) => {
    const part = parts.find((one) => one.part === name);
    const [letter] = Object.entries(MACHINES).find(([, is]) => part?.machine.startsWith(is)) ?? [];
    if (part === undefined || letter === undefined)
      throw new Error(`${name} was not measured on a machine that the page names`);
    const compared = other === undefined ? "" : `${other[0]}: ${formatCell(part, other[1])}`;
    return [text, formatCell(part, own), compared, `[${name}](results/bench.md#${name}), ${letter}`];
  });
}

function formatCell({ part, figures }: Part, [what, unit, chapter = ""]: FigureSelector): string {
  const [, , value] =
    figures.find((one) => one[0].includes(chapter) && one[1] === what && one[3] === unit) ?? [];
  if (typeof value !== "number") throw new Error(`${part} has no figure: ${what}, ${unit}`);
  return `${formatFigure(value)} ${unit}`;
}
