/**
 * `pending`: the run waits for a host, a database or an address. `starting`: its host prepares it. `stopped`: a user has
 * ended it. `missed`: the occurrence was never started.
 */
export const RUN_STATUSES = [
  "pending",
  "starting",
  "running",
  "succeeded",
  "failed",
  "stopped",
  "missed",
] as const;

export function isActiveRun({ status }: { readonly status: (typeof RUN_STATUSES)[number] }): boolean {
  return status === "pending" || status === "starting" || status === "running";
}
