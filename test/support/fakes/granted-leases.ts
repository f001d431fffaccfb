import type { StepDeps } from "#agent/instances/reconcile-steps.ts";

const noop = async (): Promise<void> => undefined;

/** Instance leases that are always granted and never expire. */
export const GRANTED_LEASES: StepDeps["leases"] = {
  acquire: async () => Infinity,
  has: () => true,
  hasExpired: () => false,
  release: noop,
  isExempt: () => false,
  exempt: noop,
  endExemption: noop,
};
