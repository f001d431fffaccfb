import type { Command } from "commander";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { table, formatTime, keyValueTable } from "#agent/cli/output/format-table.ts";
import { withProgress } from "#agent/cli/output/progress-line.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import type { Job, JobHead } from "#shared/contract/jobs.ts";
import type { EndpointReturning, NativeRequest } from "#shared/contract/native-request.ts";
import { formatSeconds } from "#shared/lib/duration.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { isKillWarning } from "#shared/lib/log-warnings.ts";

import {
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { headlineOf, printFailedOutput, quotedOutputOf } from "./failed-output.ts";
import type { StartedJob } from "#shared/contract/databases.ts";

const STEPS_HELP = `
Columns of the step table:
  AFTER   start of the step, relative to the job's submission
  WAITED  time spent waiting for a lock, another job, a condition, a busy or
          unreachable host, or a leader
  RAN     time that HOST spent on the step
  HOST    the host that finished last or failed; for the current step, marked
          (now), the hosts that have not responded yet
For a scaling group, each step lists up to eight failed or slow instances.`;

/** Long-poll duration for job updates. Must be shorter than the request timeout. */
const LONG_POLL_WAIT = "20s";
const ID_HELP = "job ID, as shown by `muster jobs`";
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
  const jobs = program.command("jobs").description("list, inspect and cancel background jobs");

  defaultCommand(jobs, "list", "list active and recently finished jobs").action(
    async (options: ConnectionOptions) => {
      const found = (await callApi(await targetOf(options), "GET /jobs")).jobs;
      print(options, found, () => jobsTable(found));
    },
  );

  clientCommand(jobs, "show", "show a job's result, steps and log")
    .addHelpText("after", STEPS_HELP)
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await callApi(await targetOf(options), "GET /jobs/:id", { id });
      print(options, job, () => jobTable(job));
    });

  clientCommand(jobs, "wait", "wait for a job to finish; exit with 1 unless it succeeds")
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await waitForJobEnd(await targetOf(options), id);
      print(options, job, () => jobTable(job));
      if (job.status !== "success") process.exitCode = 1;
    });

  clientCommand(jobs, "cancel", "cancel a job and stop its running tasks")
    .argument("<id>", ID_HELP, jobId)
    .action(async (id: number, options: ConnectionOptions) => {
      const job = await callApi(await targetOf(options), "DELETE /jobs/:id", { id });
      print(options, job, () => `job ${id}: ${job.status}`);
    });
}

/** Waits for a job that the command has submitted, unless it has `--no-wait`. */
export async function followJob(target: Target, id: number): Promise<Job> {
  if (target.waitsForJobs === false)
    throw new NoWaitExit({ job: id }, `job ${id} submitted; run \`muster jobs wait ${id}\` to wait for it`);
  return waitForJobEnd(target, id);
}

export async function waitForJobSuccess(target: Target, id: number): Promise<Job> {
  const job = await followJob(target, id);
  if (job.status === "success") return job;
  await printFailedOutput(target, job);
  throw new CliError(failureOf(job));
}

export function failureOf({ id, status, operations }: Job): string {
  const reasons = operations.flatMap(({ error }) => (error === null ? [] : headlineOf(error.message)));
  return `${reasons.join("; ") || `the job ended with status ${status}`} (muster jobs show ${id})`;
}

/** A request that starts a job. */
export type JobRequest = NativeRequest<EndpointReturning<{ job: number }>>;

export async function runJob(target: Target, request: JobRequest): Promise<Job> {
  const { job: id, warnings = [] }: StartedJob = await sendRequest(target, request);
  for (const warning of warnings) printError(`warning: ${warning}`);
  return waitForJobSuccess(target, id);
}

/** Waits for a job, and then warns of the instances that were killed meanwhile. */
export async function waitForJobEnd(target: Target, id: number): Promise<Job> {
  // A job keeps only its latest lines, so each version of its log is read.
  const kills = new Set<string>();
  const ended = await withProgress(async (report) => {
    let job = await callApi(target, "GET /jobs/:id", { id });
    for (;;) {
      for (const { text } of job.log) if (isKillWarning(text)) kills.add(text);
      if (job.ended_at_ms !== null) return job;
      report(progressOf(job));
      job = await callApi(target, "GET /jobs/:id", {
        id,
        query: { index: job.index ?? 0, wait: LONG_POLL_WAIT },
      });
    }
  });
  for (const line of kills) printError(escapeControls(line));
  return ended;
}

/** Describes a job's current step. A line that the step has logged, such as a percentage, is more specific. */
export function progressOf({
  id,
  status,
  times = [],
  log,
}: Pick<Job, "id" | "status" | "times" | "log">): string {
  const step = times.find(({ ended_at_ms }) => ended_at_ms === null);
  const logged = log.findLast(({ at_ms }) => at_ms > (step?.began_at_ms ?? 0));
  const host = step?.host ?? null;
  return `job ${id}: ${logged?.text ?? step?.text ?? status}${host === null ? "" : ` (${host})`}`;
}

function jobsTable(jobs: readonly JobHead[]): string {
  return table(
    ["ID", "STATUS", "OPERATIONS", "BY", "RECEIVED", "ENDED", "TOOK"],
    jobs.map(({ id, status, title, by, received_at_ms, ended_at_ms }) => [
      String(id),
      status,
      title,
      by,
      formatTime(received_at_ms),
      formatTime(ended_at_ms),
      ended_at_ms === null ? "-" : formatSeconds(ended_at_ms - received_at_ms),
    ]),
  );
}

/** An operation's host tasks yield a list with one result each, which is null if the task has nothing to report. */
function resultText(result: unknown): string {
  return [result].flat().every((one) => one === null) ? "-" : JSON.stringify(result);
}

function jobTable(job: Job): string {
  const { id, status, by, dry_run, received_at_ms, started_at_ms, ended_at_ms } = job;
  const { operations, times = [], log } = job;
  const rows = [
    ["job", String(id)],
    ["status", dry_run ? `${status} (dry run)` : status],
    ["by", by],
    ["received", formatTime(received_at_ms)],
    ["started", formatTime(started_at_ms)],
    ["ended", formatTime(ended_at_ms)],
    ...(ended_at_ms === null ? [] : [["took", formatSeconds(ended_at_ms - received_at_ms)]]),
  ];
  const head = keyValueTable(rows);
  const done = table(
    ["OPERATION", "STATUS", "RESULT"],
    operations.map(({ title, status: state, result, error }) => [
      title,
      state,
      error === null ? resultText(result) : headlineOf(error.message),
    ]),
  );
  const lines = log.map(({ at_ms, text }) => `${formatTime(at_ms)}  ${escapeControls(text)}`);
  const parts = [
    head,
    done,
    quotedOutputOf(job),
    times.length === 0 ? "" : timesTable(job, times),
    lines.join("\n"),
  ];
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
        isOpen ? `${step} (now)` : error === null ? step : `${step}: ${headlineOf(error.message)}`,
      ];
    }),
  );
}
