import { flawOf } from "./readiness.ts";
import type { Step } from "./step-types.ts";

// A primary with a flaw hands its role to a sound replica, and a damaged replica copies the data of a sound primary.

/** Returns what is known to be damaged in this database, or null. */
export function damageOf({ state, startDamage }: Step): string | null {
  return startDamage ?? state.report?.damage ?? null;
}

/** Returns why this primary should give way to another replica, or null. */
export function whyUnfitAsPrimary({ state }: Step, ready: readonly string[]): string | null {
  const flaw = state.report && flawOf(state.report);
  if (flaw === null) return null;
  // Replicas with another collation are never ready, but may still be better than a damaged primary.
  return ready.length > 0 || state.report?.damage !== undefined ? `the primary ${flaw}` : null;
}
