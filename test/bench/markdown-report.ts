import { formatFigure } from "#test/bench/statistics.ts";

/** One measurement, whose `value` is null if unavailable. `what` may end with `, p50`, `, p99` or `, slowest`. */
export type Figure = readonly [chapter: string, what: string, value: number | null, unit: string];

/** Results of one run of one part of the benchmark. */
export interface Part {
  readonly part: string;
  /** Date of the run as YYYY-MM-DD. */
  readonly date: string;
  /** The muster version that was measured. */
  readonly version: string;
  readonly machine: string;
  readonly figures: readonly Figure[];
}

/** Renders the contents of `bench.jsonl` as a Markdown page. */
export function renderBenchPage(parts: readonly Part[]): string {
  const head = `<!-- Written by \`npm run bench\`; not to be edited. -->

# Benchmark results

The benchmarks run real agent processes on loopback, installed as in the package. Products used for comparison run on the same machine. Run \`npm run bench\` to repeat all benchmarks. Add \`-- --only PART\` to repeat one part.
Figures are medians over the runs stated in each table's title.
`;
  return head + parts.map(renderSection).join("");
}

function renderSection({ part, date, version, machine, figures }: Part): string {
  const chapters = [...new Set(figures.map(([chapter]) => chapter))];
  const tables = chapters.map((chapter) => {
    const own = figures.filter(([of]) => of === chapter);
    return `\n**${chapter}**\n\n${renderTables(own)}`;
  });
  return `\n## ${part}\n\n${date}, muster ${version}; ${machine}\n${tables.join("")}`;
}

/**
 * Renders one table for subjects with several figures, with a column per figure, and a second table for subjects with
 * one.
 */
function renderTables(figures: readonly Figure[]): string {
  const lines = Map.groupBy(figures, ([, what]) => splitLabel(what).subject);
  const wide = [...lines].filter(([, own]) => own.length > 1);
  const single = [...lines.values()].filter((own) => own.length === 1).flat();
  const columns = [...new Set(wide.flatMap(([, own]) => own.map(columnOf)))];
  const rows = wide.map(([subject, own]) => {
    const cells = columns.map((column) => own.find((figure) => columnOf(figure) === column));
    return [subject, ...cells.map((figure) => (figure === undefined ? "" : valueOf(figure)))];
  });
  const others = single.map((figure) => [figure[1], `${valueOf(figure)} ${figure[3]}`]);
  return [
    ...(rows.length > 0 ? [table(["", ...columns], rows)] : []),
    ...(others.length > 0 ? [table(["", ""], others)] : []),
  ].join("\n");
}

/** Splits a label such as `1 client, p99` into subject and statistic. */
function splitLabel(what: string): { readonly subject: string; readonly statistic: string | null } {
  const [, subject = what, statistic = null] = /^(.*), (p50|p99|slowest)$/.exec(what) ?? [];
  return { subject, statistic };
}

function columnOf([, what, , unit]: Figure): string {
  const { statistic } = splitLabel(what);
  return statistic === null ? unit : `${statistic}, ${unit}`;
}

function valueOf([, , value]: Figure): string {
  return value === null ? "–" : formatFigure(value);
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string => `| ${cells.map((cell) => cell.trim()).join(" | ")} |\n`;
  return line(head) + `|---|${"---:|".repeat(head.length - 1)}\n` + rows.map(line).join("");
}
