import type { HostWork } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { reviewOf } from "#shared/registry/fingerprint.ts";

const CATCH_UP_MS_MAX = 30_000;
/** Records verified between yields to the event loop. */
const RECORDS_AT_ONCE = 256;

/**
 * Handles `registry.check`: catches up with all committed entries, then verifies the integrity of every local record.
 * The result holds the log index and the record count.
 */
export function checkCopy({ registry }: { readonly registry: Registry }): HostWork {
  return {
    name: "registry.check",
    carryOut: async ({ signal }) => {
      const index = await registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX, signal });
      let checked = 0;
      for (const differs of reviewOf(registry.state)) {
        if (differs !== null) {
          const reason = `its record ${differs} is not what was written; it is fetched from the others`;
          throw new AppError("peer_refused", { peer: "this copy of the registry", reason });
        }
        checked += 1;
        if (checked % RECORDS_AT_ONCE > 0) continue;
        await new Promise((resolve) => setImmediate(resolve));
        signal.throwIfAborted();
      }
      return { index, records: registry.state.fingerprint.marks.size };
    },
  };
}
