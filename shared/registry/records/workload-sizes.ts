import { Type, type Static } from "typebox";

/** What a workload can take from the cluster. Fields that do not apply to its kind are 0. */
export const WorkloadSizes = Type.Object({
  /** Of each instance, in MiB. */
  memory: Type.Number(),
  reservedCpus: Type.Number(),
  cpuLimit: Type.Number(),
  spindles: Type.Number(),
  /** A scaling group's size, or its maximum if it has one. */
  instances: Type.Number(),
  /** How many further instances a scaling group may have during a rollout. */
  surge: Type.Number(),
  /** How long a task's stopped run may keep its memory beside the next one, in seconds. */
  stopTimeoutS: Type.Number(),
});
export type WorkloadSizes = Readonly<Static<typeof WorkloadSizes>>;

/** The sizes that an administrator gave a workload last, if another user has changed them since. */
export const GivenSizes = Type.Optional(WorkloadSizes);
