import { dryRunJoin } from "./join-cluster.ts";
import { dryRunRecovery } from "./recover-cluster.ts";
import { timeLimit } from "#agent/cluster/bootstrap/attempt/timeouts.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { AttemptFailed, failureOf } from "#agent/cluster/bootstrap/attempt/failure.ts";
import { runUnrecorded } from "#agent/cluster/bootstrap/attempt/step-recorder.ts";
import { inspectDirectory } from "#agent/cluster/bootstrap/preflight/check-directory.ts";
import { preflight } from "#agent/cluster/bootstrap/preflight/preflight.ts";
import type { Validation } from "#agent/ports/bootstrap.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";

/** Timeout for a bootstrap dry run, needed because an API caller waits for its result. */
const DRY_RUN_TIMEOUT_MS = 60_000;

const TIMEOUT_ERROR = new AttemptFailed({
  code: "connect_error",
  details: {
    message: `the queried agents did not respond within ${DRY_RUN_TIMEOUT_MS / 1000} s; specify fewer or different hosts`,
  },
});

/**
 * Runs all local and remote checks of a bootstrap action without changing anything. A failed check is returned as a
 * result; rejects only when the signal aborts.
 */
export async function dryRunBootstrap(
  given: Omit<BootstrapDeps, "step">,
  action: BootstrapAction,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<Validation> {
  const deps = { ...given, checkDirectory: given.checkDirectory ?? inspectDirectory, step: runUnrecorded };
  await using limit = timeLimit(deps.clock, DRY_RUN_TIMEOUT_MS, signal, TIMEOUT_ERROR);
  try {
    switch (action) {
      case "create_cluster":
        await preflight(deps, request, limit.signal);
        return { ok: true };
      case "join_cluster":
        await dryRunJoin(deps, request, limit.signal);
        return { ok: true };
      case "recover_cluster":
        return { ok: true, recovery: await dryRunRecovery(deps, request, limit.signal) };
    }
  } catch (error) {
    signal.throwIfAborted();
    return { ok: false, failure: failureOf(limit.signal.aborted ? limit.signal.reason : error, deps.log) };
  }
}
