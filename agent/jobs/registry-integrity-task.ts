import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { scrubRecords } from "#shared/registry/state-hash.ts";

const CATCH_UP_MS_MAX = 30_000;
const RECORDS_PER_YIELD = 256;

/**
 * Handles `registry.check`: catches up with all committed entries, then verifies the integrity of every local record.
 * The result holds the log index and the record count.
 */
export function registryCheckHandler({ registry }: { readonly registry: Registry }): TaskHandler {
  return {
    name: "registry.check",
    execute: async ({ signal }) => {
      const index = await registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX, signal });
      let checked = 0;
      for (const corrupt of scrubRecords(registry.state)) {
        if (corrupt !== null) {
          const reason = `the record ${corrupt} is corrupt; the registry will be fetched from other members`;
          throw new AppError("peer_refused", { peer: "this copy of the registry", reason });
        }
        checked += 1;
        if (checked % RECORDS_PER_YIELD > 0) continue;
        await new Promise((resolve) => setImmediate(resolve));
        signal.throwIfAborted();
      }
      return { index, records: registry.state.fingerprint.recordHashes.size };
    },
  };
}
