import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { JOB_REPORT_LINES_MAX } from "#shared/registry/limits.ts";
import type { Login } from "#shared/registry/records/user.ts";

import { sanitizeParams } from "./mask-and-truncate-params.ts";

type NewJob = CommandOf<"job.submit">;
type NewOp = NewJob["ops"][number];
type NewStep = NewOp["steps"][number];

/** One step of a job operation. Steps run sequentially. */
export type StepSpec =
  /** A job step that applies registry commands atomically. Its result is the list of their results. */
  | { readonly do: "commands"; readonly commands: readonly Command[]; readonly only?: "rollback" }
  /** A job step that sets its operation's result, overriding the results of the other steps. */
  | { readonly do: "answer"; readonly result: unknown }
  | Exclude<NewStep, { readonly do: "commands" | "answer" }>;

/** One operation of a job; Ganeti calls it an opcode. */
interface OpSpec {
  /** The operation's name in its API dialect, such as `OP_GROUP_ADD`. */
  readonly name: string;
  /** Operation parameters shown to callers. Secrets are masked by key name, and long values are truncated. */
  readonly params: Readonly<Record<string, unknown>>;
  readonly steps: readonly StepSpec[];
  /** Initial lines of the operation's log. */
  readonly log?: readonly string[];
}

/** A job to submit. An operation with only registry commands is complete when the job id is returned. */
export interface JobSpec extends Partial<
  Pick<NewJob, "priority" | "depends" | "locks" | "reason" | "dry_run" | "stages">
> {
  readonly ops: readonly OpSpec[];
}

export function jobCommand(
  { ops, ...spec }: JobSpec,
  { name, login }: { readonly name: string; readonly login?: Login },
): NewJob {
  return {
    type: "job.submit",
    ...spec,
    by: name,
    uid: login?.uid ?? null,
    ops: ops.map(({ log, ...op }) => ({
      ...op,
      params: sanitizeParams(op.params),
      steps: op.steps as NewStep[],
      ...(log === undefined ? {} : { log: cappedLog(log) }),
    })),
  };
}

function cappedLog(lines: readonly string[]): string[] {
  if (lines.length <= JOB_REPORT_LINES_MAX) return [...lines];
  const shown = lines.slice(0, JOB_REPORT_LINES_MAX - 1);
  return [...shown, `and ${lines.length - shown.length} more`];
}
