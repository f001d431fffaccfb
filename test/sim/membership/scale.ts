import { mkdir, readFile, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import { parseArgs } from "node:util";

import { measure, type Crash, type Measured } from "./measurements.ts";

// `npm run sim:scale` simulates the membership protocol with up to 1,000 agents in virtual time, and writes its traffic
// and crash detection times to docs/reference/results/membership-scale.md. The results are deterministic.
// Options: --print (write no file), --agents N (run only that size).

const FILE = new URL("../../../docs/reference/results/membership-scale.md", import.meta.url).pathname;
const BEGIN = "<!-- begin: written by npm run sim:scale, not by hand -->";
const END = "<!-- end -->";

/** Larger clusters use fewer seeds: one run with 1,000 agents takes ten CPU seconds. */
const SIZES = [
  { size: 10, seeds: 21 },
  { size: 32, seeds: 21 },
  { size: 100, seeds: 11 },
  { size: 320, seeds: 5 },
  { size: 1000, seeds: 3 },
];
const LOSSES = [0, 0.1];

const INTRODUCTION = `# Membership at scale

\`npm run sim:scale\` generates this page; do not edit it. Simulated agents run muster's membership protocol (\`shared/cluster/membership\`) in
virtual time, with up to 10 ms of network delay. The results do not depend on hardware: the same seeds produce the same table.

The **Idle** columns show one agent's outgoing traffic in an idle cluster: JSON frames, including the host fingerprints and timestamps
sent with probes. Encryption, multiplexing and TCP/IP add about 90 bytes per message. A **silent** host stops responding with its
connections open (SIGSTOP, an unplugged cable). A **closed** host crashes and its connections close (kill -9).

Times are seconds from the crash until the first agent suspects the host, and until the first agent, 50 %, 99 % and all agents declare it dead.
Times are medians over the seeds, with the worst case in parentheses. The last two columns count how often healthy hosts were suspected
or declared dead, over all seeds (about 40 s of virtual time each).
`;

const HEAD = [
  "Agents",
  "Loss",
  "Seeds",
  "Idle B/s",
  "Idle msg/s",
  "Silent: suspected",
  "First",
  "50 %",
  "99 %",
  "All (worst)",
  "Closed: suspected",
  "First",
  "50 %",
  "99 %",
  "All (worst)",
  "Wrongly suspected",
  "Wrongly dead",
];

const { values } = parseArgs({ options: { print: { type: "boolean" }, agents: { type: "string" } } });

function median(runs: readonly Measured[], of: (measured: Measured) => number): number {
  const sorted = runs.map(of).toSorted((a, b) => a - b);
  return sorted[sorted.length >> 1] ?? Number.NaN;
}

function crashCells(runs: readonly Measured[], of: (measured: Measured) => Crash): string[] {
  const seconds = (ms: number): string => (ms / 1000).toFixed(2);
  const middle = (field: keyof Crash): string => seconds(median(runs, (run) => of(run)[field]));
  const worst = seconds(Math.max(...runs.map((run) => of(run).allMs)));
  const keys = ["suspectedMs", "firstDeadMs", "halfMs", "mostMs"] as const;
  return [...keys.map(middle), `${middle("allMs")} (${worst})`];
}

function row(size: number, lossRatio: number, runs: readonly Measured[]): string {
  const sum = (of: (measured: Measured) => number): number => runs.reduce((total, run) => total + of(run), 0);
  const cells = [
    size,
    `${lossRatio * 100} %`,
    runs.length,
    median(runs, ({ idleBytes }) => idleBytes).toFixed(0),
    median(runs, ({ idleMessages }) => idleMessages).toFixed(2),
    ...crashCells(runs, ({ silent }) => silent),
    ...crashCells(runs, ({ closed }) => closed),
    sum(({ falseSuspicions }) => falseSuspicions),
    sum(({ falseDeaths }) => falseDeaths),
  ];
  return line(cells);
}

function line(cells: readonly (string | number)[]): string {
  return `| ${cells.join(" | ")} |`;
}

const lines = [line(HEAD), line(HEAD.map(() => "---:"))];
for (const text of lines) console.log(text);
for (const { size, seeds } of SIZES.filter(
  ({ size }) => values.agents === undefined || size === Number(values.agents),
)) {
  for (const lossRatio of LOSSES) {
    const runs = Array.from({ length: seeds }, (_, i) => measure({ seed: i + 1, size, lossRatio }));
    const text = row(size, lossRatio, runs);
    lines.push(text);
    console.log(text);
  }
}
if (values.print !== true && values.agents === undefined) await save(lines.join("\n"));

/** Replaces the table between the markers in the results file, preserving the rest. */
async function save(table: string): Promise<void> {
  const fresh = `${INTRODUCTION}\n${BEGIN}\n\n${END}\n`;
  const before = await readFile(FILE, "utf8").catch(() => fresh);
  const [start, end] = [before.indexOf(BEGIN), before.indexOf(END)];
  if (start < 0 || end < start) throw new Error(`${FILE} has lost its markers; remove it to regenerate it`);
  const text = `${before.slice(0, start)}${BEGIN}\n\n${table}\n\n${before.slice(end)}`;
  await mkdir(dirname(FILE), { recursive: true });
  await writeFile(FILE, text);
}
