import { Type, type Static } from "typebox";

import type { MemberId } from "#shared/lib/ids.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { MIGRATE } from "./moves.ts";

/** What a host notes down beside a machine before it sends it, or awaits it: see `migration` and `term` of Instance. */
export const MigrationPart = Type.Object({
  side: Type.Enum(["source", "destination"]),
  index: Type.Integer(),
  term: Type.Integer(),
});
export type MigrationPart = Readonly<Static<typeof MigrationPart>>;

/**
 * What becomes of a machine that has a part in a migration. Two have the same memory, and at most one of them ever runs again: so only an end that the
 * log has decided counts.
 *
 * @param applied how far this host has the log; less after a restart than it had before
 */
export function fateOf(
  { side, index, term }: MigrationPart,
  instance: Instance | undefined,
  { self, applied }: { readonly self: MemberId; readonly applied: number },
): "open" | "runs" | "ends" {
  if (applied < index || instance?.migration?.index === index) return "open";
  if (instance?.host !== self) return "ends";
  // It may have been elsewhere meanwhile, and have come back by another way.
  const isOwn = side === "source" ? instance.term === term : instance.cameBy === index;
  return isOwn ? "runs" : "ends";
}

/** Whether a job still waits for it to be sent. */
export function isMigrationAsked(state: Readonly<RegistryState>, uuid: string): boolean {
  return liveJobs(state).some((job) => {
    const step = awaitedStep(job);
    return (
      step?.do === "hosts" &&
      step.work === MIGRATE &&
      step.tasks.some(({ params }) => params["uuid"] === uuid)
    );
  });
}
