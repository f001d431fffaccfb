import { fork, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { WriteBatch } from "#test/bench/disk-writer.ts";
import type { Report } from "#test/bench/report.ts";
import { median, percentile } from "#test/bench/statistics.ts";

const WRITES = 1000;
const KINDS = [
  { kind: "level", what: "synced Level put" },
  { kind: "journal", what: "write into the journal" },
] as const;

/**
 * Measures the minimum cost of a commit, a synced 1 KiB write: from one process, and from three at once, as with three
 * agents on one machine.
 */
export async function benchSyncedWrites(report: Report, runs: number): Promise<void> {
  report.chapter(`the disk, ${runs} runs of ${WRITES} writes, interleaved`);
  const root = await mkdtemp(join(tmpdir(), "muster-bench-"));
  const program = join(import.meta.dirname, "disk-writer.ts");
  const writers = [0, 1, 2].map((n) => fork(program, [join(root, String(n))]));
  try {
    await Promise.all(writers.map((writer) => once(writer, "message")));
    for (const some of [writers.slice(0, 1), writers]) {
      const samples = { level: [] as number[], journal: [] as number[] };
      for (let run = 0; run < runs; run += 1) {
        for (const { kind } of KINDS) {
          const durations = await Promise.all(some.map((writer) => write(writer, { kind, count: WRITES })));
          samples[kind].push(...durations.flat());
        }
      }
      const by = some.length === 1 ? "one process" : "each of three processes";
      for (const { kind, what } of KINDS) {
        report.row(`${what}, ${by}, p50`, median(samples[kind]), "ms");
        report.row(`${what}, ${by}, p99`, percentile(samples[kind], 0.99), "ms");
      }
    }
  } finally {
    for (const writer of writers) writer.kill("SIGKILL");
    await rm(root, { recursive: true, force: true });
  }
}

async function write(writer: ChildProcess, batch: WriteBatch): Promise<number[]> {
  const response = once(writer, "message");
  writer.send(batch);
  const [durations] = (await response) as [number[]];
  return durations;
}
