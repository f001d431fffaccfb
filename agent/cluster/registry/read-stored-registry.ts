import { initialStateOf } from "./initial-state.ts";
import type { LocalRegistryCopy } from "#agent/ports/registry.ts";
import { StoreDamaged, type Stores } from "#agent/ports/cluster-stores.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";

/** Entries applied before yielding to the event loop. */
const APPLY_BATCH_SIZE = 512;

/**
 * Reads the registry from this host's disk, with every entry of the log applied, also those not known to be committed. A majority that
 * this host belonged to may have acknowledged them; and entries that were never acknowledged may still take effect
 * (dissertation §3.6.2, §6.3).
 *
 * Null without a cluster. Rejects with StoreDamaged.
 */
export async function readStoredCopy(stores: Pick<Stores, "held">): Promise<LocalRegistryCopy | null> {
  const stored = await stores.held();
  if (stored === null) return null;
  const { state, core } = initialStateOf(stored);
  let count = 0;
  for (const entry of core.entries) {
    if (entry.index <= state.index) continue;
    const { halted } = applyEntry(state, entry);
    if (halted !== null) {
      throw new StoreDamaged(
        `the log entry ${entry.index} was written by a newer version of muster`,
        "upgrade this agent, then try again",
      );
    }
    count += 1;
    if (count % APPLY_BATCH_SIZE === 0) await new Promise((resolve) => setImmediate(resolve));
  }
  return { identity: stored.identity, state };
}
