import { AppError } from "#shared/errors/app-error.ts";
import { COMMAND_BYTES_MAX } from "#shared/lib/limits.ts";
import { JOB_CHARS_MAX, JOB_PLAN_CHARS_MAX } from "#shared/registry/limits.ts";
import type { JobSpec, StepSpec } from "./job-spec.ts";
import { stageStep } from "./stages.ts";

/** More than a job's record has besides its steps. */
const RECORD_CHARS_MAX = 4096;

const charsOf = (value: unknown): number => JSON.stringify(value).length;

/** Returns a job of one operation. It runs in stages if its record could not hold all steps. */
export function jobOfStages(
  operation: Pick<JobSpec["ops"][number], "name" | "params">,
  parts: readonly { readonly text: string; readonly steps: readonly StepSpec[] }[],
): JobSpec {
  const stages = parts.flatMap(({ text, steps }) => (steps.length === 0 ? [] : { text, steps: [...steps] }));
  const steps = stages.flatMap((one) => one.steps);
  return charsOf(steps) + RECORD_CHARS_MAX <= JOB_CHARS_MAX
    ? { ops: [{ ...operation, steps }] }
    : { ops: [{ ...operation, steps: [stageStep(0)] }], stages };
}

/** Throws `too_large` for a job that the registry would refuse, or that would fail when it reaches a stage. */
export function requireJobFits(job: JobSpec): void {
  const large = job.stages?.find(({ steps }) => charsOf(steps) > JOB_PLAN_CHARS_MAX);
  if (large !== undefined)
    throw new AppError("too_large", { what: `the step "${large.text}"`, limit_bytes: JOB_PLAN_CHARS_MAX });
  if (charsOf(job) > COMMAND_BYTES_MAX)
    throw new AppError("too_large", { what: "the job with all changes", limit_bytes: COMMAND_BYTES_MAX });
}
