import type { Command } from "commander";

import { StartedJob } from "#shared/contract/databases.ts";
import { Job, JobList, type JobHead } from "#shared/contract/jobs.ts";
import { formatSeconds } from "#shared/lib/duration.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { callAndParse, CliError, parserOf, type Target } from "./api-client.ts";
import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { table, formatTime, keyValueTable } from "./format-table.ts";

const STEPS_HELP = `
Its steps:
  AFTER   when the step began
  WAITED  for a lock, a job or a condition; beside RAN: for a host that was
          busy or away, or for a leader
  RAN     how long HOST was at work; of several, the last one or the one that
          failed. At (now), HOST names those that have not answered
Of the nodes of an elastic cluster, the failed and the slowest are shown: eight
for each step.`;

const PATH = "/muster/v1/jobs";
/** Long-poll duration for job updates. Must be shorter than the request timeout. */
const LONG_POLL_WAIT = "20s";
const ID_HELP = "its number, as the list shows it";
const jobId = wholeNumber(1, Number.MAX_SAFE_INTEGER);

/** Thrown to end a `--no-wait` command successfully once its job is submitted. */
export class NoWaitExit extends Error {
  /** What a `--no-wait` command prints with `--json`. */
  readonly value: object;

  constructor(value: object, text: string) {
    super(text);
    this.value = value;
  }
}

export function jobCommands(program: Command): void {
  const jobs = program
    .command("jobs")
    .description("list, follow and cancel work that was answered with a number");

  defaultCommand(jobs, "list", "list the jobs under way and the newest that have ended").action(
    async (options: ConnectionOptions) => {
      const found = (await callAndParse(await targetOf(options), "GET", PATH, parserOf(JobList))).jobs;
      print(options, found, () => jobsTable(found));
    },
  );

  clientCommand(jobs, "show", "show a job, with what became of it and its log")
    .addHelpText("after", STEPS_HELP)
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await readJob(await targetOf(options), id);
      print(options, job, () => jobTable(job));
    });

  clientCommand(jobs, "wait", "wait until a job has ended; the exit code says whether it succeeded")
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await waitForJobEnd(await targetOf(options), id);
      print(options, job, () => jobTable(job));
      if (job.status !== "success") process.exitCode = 1;
    });

  clientCommand(jobs, "cancel", "cancel a job; hosts that are at work on it are told to stop")
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await callAndParse(await targetOf(options), "DELETE", `${PATH}/${id}`, parserOf(Job));
      print(options, job, () => `job ${id}: ${job.status}`);
    });
}

export async function waitForJobSuccess(target: Target, id: number): Promise<Job> {
  if (target.waitsForJobs === false)
    throw new NoWaitExit({ job: id }, `job ${id} is ordered; muster jobs wait ${id} waits for it`);
  const job = await waitForJobEnd(target, id);
  if (job.status === "success") return job;
  const reasons = job.operations.flatMap(({ error }) => error?.message ?? []);
  throw new CliError(`${reasons.join("; ") || `it was ${job.status}`} (muster jobs show ${id})`);
}

export async function runJob(
  target: Target,
  method: "POST" | "PATCH" | "DELETE",
  path: string,
  body?: object,
): Promise<Job> {
  const { job: id } = await callAndParse(target, method, path, parserOf(StartedJob), body);
  return waitForJobSuccess(target, id);
}

async function waitForJobEnd(target: Target, id: number): Promise<Job> {
  let job = await readJob(target, id);
  while (job.ended_at_ms === null)
    job = await readJob(target, id, `?index=${job.index}&wait=${LONG_POLL_WAIT}`);
  return job;
}

function readJob(target: Target, id: number, query = ""): Promise<Job> {
  return callAndParse(target, "GET", `${PATH}/${id}${query}`, parserOf(Job));
}

function jobsTable(jobs: readonly JobHead[]): string {
  return table(
    ["ID", "STATUS", "OPERATIONS", "BY", "RECEIVED", "ENDED", "TOOK"],
    jobs.map(({ id, status, summary, by, received_at_ms, ended_at_ms }) => [
      String(id),
      status,
      summary.join(", "),
      by,
      formatTime(received_at_ms),
      formatTime(ended_at_ms),
      ended_at_ms === null ? "-" : formatSeconds(ended_at_ms - received_at_ms),
    ]),
  );
}

function jobTable(job: Job): string {
  const { id, status, by, dry_run, received_at_ms, started_at_ms, ended_at_ms } = job;
  const { operations, times = [], log } = job;
  const rows = [
    ["job", String(id)],
    ["status", dry_run ? `${status} (only checked)` : status],
    ["by", by],
    ["received", formatTime(received_at_ms)],
    ["started", formatTime(started_at_ms)],
    ["ended", formatTime(ended_at_ms)],
    ...(ended_at_ms === null ? [] : [["took", formatSeconds(ended_at_ms - received_at_ms)]]),
  ];
  const head = keyValueTable(rows);
  const done = table(
    ["OPERATION", "STATUS", "RESULT"],
    operations.map(({ name, status: state, result, error }) => [
      name,
      state,
      error?.message ?? (result === null ? "-" : JSON.stringify(result)),
    ]),
  );
  const lines = log.map(({ at_ms, text }) => `${formatTime(at_ms)}  ${escapeControls(text)}`);
  const parts = [head, done, times.length === 0 ? "" : timesTable(job, times), lines.join("\n")];
  return parts.filter((part) => part !== "").join("\n\n");
}

function timesTable({ received_at_ms }: Job, times: NonNullable<Job["times"]>): string {
  return table(
    ["AFTER", "WAITED", "RAN", "HOST", "STEP"],
    times.map(({ kind, text, began_at_ms, ended_at_ms, waited_ms, ran_ms, host, error }) => {
      const isOpen = ended_at_ms === null;
      const waitedMs = isOpen ? Math.max(0, Date.now() - began_at_ms) : waited_ms;
      const step = `${kind === "node" ? "  " : ""}${text}`;
      return [
        formatSeconds(began_at_ms - received_at_ms),
        waitedMs === 0 ? "-" : formatSeconds(waitedMs),
        ran_ms === 0 ? "-" : formatSeconds(ran_ms),
        host ?? "-",
        isOpen ? `${step} (now)` : error === null ? step : `${step}: ${error.message}`,
      ];
    }),
  );
}
