import type { HostWork } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { reviewOf } from "#shared/registry/fingerprint.ts";

/** Longest that this host takes to catch up. Milliseconds. */
const CATCH_UP_MS_MAX = 30_000;
/** Records that are checked between two pauses. */
const RECORDS_AT_ONCE = 256;

/**
 * `registry.check`: this host catches up with all that was committed before, and looks whether every record of its copy still is what was
 * written. Answers with the index of its copy and the number of records.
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
