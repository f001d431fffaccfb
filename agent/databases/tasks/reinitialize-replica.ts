import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { ReinitializeParams } from "#shared/databases/plans/backup-restore-reinitialize.ts";
import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import {
  PRIMARY_UNAVAILABLE,
  type Reinitializer,
  type ReinitializeRequest,
} from "#agent/databases/data/replica-reinitializer.ts";

const FIND_PRIMARY_TIMEOUT_MS = 60_000;
/** How long to retry while the primary is unavailable, as during a stall or a failover. */
const PRIMARY_RETRY_MS = 15_000;
const POLL_INTERVAL_MS = 500;

interface Parts {
  readonly clock: Clock;
  readonly localState: LocalStateStore;
  readonly loop: Pick<DatabaseLoop, "error" | "wake">;
  readonly reinitializer: Pick<Reinitializer, "pendingRequest" | "isBusy" | "copies">;
}

/** Reinitializes a replica for a job, and resolves once it has restarted empty. */
export async function runReinitializeTask(
  { job, params, signal, appendLog }: HostTask,
  parts: Parts,
): Promise<object> {
  const { clock, localState, reinitializer } = parts;
  const { keeps } = params as ReinitializeParams;
  if (localState.current.renewedBy !== job) {
    const spec = { job, keeps, reason: "an operator asked for a resync" };
    const deadlineMs = clock.monotonicMs() + PRIMARY_RETRY_MS;
    let obstacle = await requestReinitialize(spec, signal, parts);
    while (obstacle === PRIMARY_UNAVAILABLE && clock.monotonicMs() < deadlineMs) {
      await clock.sleep(POLL_INTERVAL_MS, signal);
      obstacle = await requestReinitialize(spec, signal, parts);
    }
    if (obstacle !== null)
      throw new AppError("change_refused", { what: "resync the replica", reason: obstacle });
  }
  const copy = keeps ? (reinitializer.copies.at(-1) ?? null) : null;
  if (copy !== null) appendLog(`The replica's previous data is retained in ${copy.path}.`);
  return { copy: copy?.path ?? null };
}

/** Requests a replica's reinitialization. Resolves with null on success, or with why it must keep its data. */
async function requestReinitialize(
  spec: Omit<ReinitializeRequest, "resolve">,
  signal: AbortSignal,
  { clock, loop, reinitializer }: Parts,
): Promise<string | null> {
  const outcome = Promise.withResolvers<string | null>();
  const request: ReinitializeRequest = { ...spec, resolve: outcome.resolve };
  const cancelTimeout = new AbortController();
  const timeout = async (): Promise<string> => {
    do await clock.sleep(FIND_PRIMARY_TIMEOUT_MS, AbortSignal.any([signal, cancelTimeout.signal]));
    while (reinitializer.isBusy);
    return loop.error ?? "the replica has no primary to resync from";
  };
  reinitializer.pendingRequest = request;
  loop.wake();
  try {
    return await Promise.race([outcome.promise, timeout()]);
  } finally {
    cancelTimeout.abort();
    if (reinitializer.pendingRequest === request) reinitializer.pendingRequest = null;
  }
}
