import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { cpus, loadavg, release, totalmem, tmpdir } from "node:os";
import { join } from "node:path";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { renderBenchPage, type Figure, type Part } from "#test/bench/markdown-report.ts";
import { formatFigure } from "#test/bench/statistics.ts";

const RESULTS_DIRECTORY = join(import.meta.dirname, "../../docs/reference/results");

/** Collects benchmark results, prints each as it arrives and saves them at the end. Asserts nothing. */
export class Report {
  #figures: Figure[] = [];
  #chapter = "";

  chapter(title: string): void {
    this.#chapter = title;
    console.log(`\n${title}`);
  }

  row(what: string, value: number, unit: string): void {
    this.#figures.push([
      this.#chapter,
      what,
      Number.isFinite(value) ? Number(formatFigure(value)) : null,
      unit,
    ]);
    console.log(`  ${what.padEnd(72)} ${formatFigure(value).padStart(8)} ${unit}`);
  }

  /**
   * Replaces the results of `part` in `bench.jsonl` and `bench.md` with the figures collected since the last call.
   *
   * @param parts Names of all parts, in output order.
   */
  write(part: string, machine: string, parts: readonly string[], directory = RESULTS_DIRECTORY): void {
    mkdirSync(directory, { recursive: true });
    const date = new Date().toISOString().slice(0, "2026-12-20".length);
    const now: Part = { part, date, version: SOFTWARE_VERSION, machine, figures: this.#figures };
    this.#figures = [];
    const all = [...readParts(directory).filter((former) => former.part !== part), now];
    const ordered = parts.flatMap((name) => all.filter((one) => one.part === name));
    writeFileSync(join(directory, "bench.jsonl"), ordered.map((one) => `${JSON.stringify(one)}\n`).join(""));
    writeFileSync(join(directory, "bench.md"), renderBenchPage(ordered));
  }
}

export function readParts(directory = RESULTS_DIRECTORY): readonly Part[] {
  const file = join(directory, "bench.jsonl");
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, "utf8").trim().split("\n");
  return lines.map((line) => JSON.parse(line) as Part);
}

/** Describes the benchmark machine and its current load. */
export function machine(): string {
  const [cpu] = cpus();
  const disk = execFileSync("findmnt", ["-no", "FSTYPE", "-T", tmpdir()], { encoding: "utf8" }).trim();
  const kernel = release().split("-", 1)[0];
  return (
    `${cpus().length} × ${cpu?.model.trim() ?? "?"}, ${Math.round(totalmem() / 2 ** 30)} GiB, ${disk}, Linux ${kernel}, ` +
    `Node ${process.version}, load average ${loadavg()[0]?.toFixed(1)} at the start`
  );
}
