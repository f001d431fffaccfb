import { commands, hostTaskStep, START_MS_MAX } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";

/** The host task that ends once a volume's owner has made its file system. */
export const MAKE_VOLUME_TASK = "volumes.make";

export function creationSteps(create: CommandOf<"volume.create">): readonly StepSpec[] {
  return [
    commands(create),
    hostTaskStep(MAKE_VOLUME_TASK, { peer: create.host }, { id: create.id }, START_MS_MAX),
  ];
}
