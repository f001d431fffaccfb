import { Type, type Static } from "typebox";

import type { Stage } from "#shared/registry/records/job.ts";
import type { StepSpec } from "./job-spec.ts";
import { JOB_REPORT_LINES_MAX } from "#shared/registry/limits.ts";

// A job's record holds few steps. A longer job is submitted in stages, and holds only the steps of its current one.

/** How long the next stage may wait for a leader. */
const STAGE_WAIT_MS_MAX = 600_000;

export const StageOrder = Type.Object({ what: Type.Literal("stage"), index: Type.Integer({ minimum: 0 }) });
export type StageOrder = Static<typeof StageOrder>;

/** The step that runs a job's stages from `index` on. */
export function stageStep(index: number): StepSpec {
  return { do: "plan", order: { what: "stage", index }, timeout_ms: STAGE_WAIT_MS_MAX };
}

export function stagePlan(stages: readonly Stage[], { index }: StageOrder) {
  const stage = stages[index];
  if (stage === undefined) throw new Error(`the job has no stage ${index}`);
  const next = index + 1 < stages.length ? [stageStep(index + 1)] : [];
  return {
    steps: [...(stage.steps as readonly StepSpec[]), ...next],
    log: stage.text.split("\n", JOB_REPORT_LINES_MAX),
  };
}
