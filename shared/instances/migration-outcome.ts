import { Type, type Static } from "typebox";

import type { MemberId } from "#shared/lib/ids.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { MIGRATE_TASK } from "./move-plans.ts";

/** What a host persists before it sends or receives a VM; see `migration` and `term` in `Instance`. */
export const MigrationRole = Type.Object({
  side: Type.Enum(["source", "destination"]),
  index: Type.Integer(),
  term: Type.Integer(),
});
export type MigrationRole = Readonly<Static<typeof MigrationRole>>;

/**
 * Decides whether this host's copy of a migrating VM resumes, is killed, or waits. At most one of the two copies may
 * run again, so only an outcome committed to the log counts.
 *
 * @param applied This host's applied log index, which may be lower after a restart than before it.
 */
export function migrationOutcomeOf(
  { side, index, term }: MigrationRole,
  instance: Instance | undefined,
  { self, applied }: { readonly self: MemberId; readonly applied: number },
): "open" | "runs" | "ends" {
  if (applied < index || instance?.migration?.index === index) return "open";
  if (instance?.host !== self) return "ends";
  // The VM may have moved away and come back since this migration.
  const isOwn = side === "source" ? instance.term === term : instance.cameBy === index;
  return isOwn ? "runs" : "ends";
}

/** Returns whether a job is still waiting for this instance to be migrated. */
export function isMigrationRequested(state: Readonly<RegistryState>, uuid: string): boolean {
  return liveJobs(state).some((job) => {
    const step = awaitedStep(job);
    return (
      step?.do === "hosts" &&
      step.work === MIGRATE_TASK &&
      step.tasks.some(({ params }) => params["uuid"] === uuid)
    );
  });
}
