import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import { isLoading } from "#shared/databases/ha/readiness.ts";

/** Time allowed for a database to apply a configuration version, including waiting for its primary. */
const APPLY_TIMEOUT_MS = 60_000;
const POLL_INTERVAL_MS = 100;

interface Parts {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly clock: Clock;
  readonly loop: Pick<DatabaseLoop, "applied" | "refused" | "error" | "state">;
}

/** Resolves once a database runs the currently applied configuration. Otherwise rejects with the reason. */
export async function waitForConfig(
  { params, signal }: Pick<HostTask, "params" | "signal">,
  { registry, clock, loop }: Parts,
): Promise<null> {
  await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
  const node = String(params["node"]);
  const applied = appliedConfiguration(registry.state);
  const version = applied?.version ?? 0;
  let deadlineMs = clock.monotonicMs() + APPLY_TIMEOUT_MS;
  while ((loop.applied ?? -1) < version) {
    if (isLoading(loop.state.report)) deadlineMs = clock.monotonicMs() + APPLY_TIMEOUT_MS;
    const { refused, error } = loop;
    const isRefused = refused !== null && refused >= version && error !== null;
    if (isRefused || clock.monotonicMs() >= deadlineMs) {
      const name = applied?.replicaSets.find(({ nodes }) => nodes.some(({ uuid }) => uuid === node))?.name;
      // The options were validated earlier, so a rejection now suggests that they need a restart.
      const advice = isRefused
        ? `; if the change needs a restart, run \`muster databases upgrade ${name ?? "NAME"} --restart\` for a rolling restart`
        : "; the change is stored, and this replica applies it when it can";
      throw new AppError("change_refused", {
        what: "apply the change",
        reason: `${error ?? "the database is not responding"}${advice}`,
      });
    }
    await clock.sleep(POLL_INTERVAL_MS, signal);
  }
  return null;
}
