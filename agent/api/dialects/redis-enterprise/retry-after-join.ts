import type { Queries } from "#agent/api/ports.ts";
import { isKind } from "#shared/errors/app-error.ts";

import type { RedisDeps } from "./route-dependencies.ts";
import { RedisApiError } from "./errors.ts";

/** Time after a join by which all members have learned of the new host. */
const RECENT_JOIN_MS = 30_000;
/** How long a request waits for membership to converge. */
const SETTLE_MS_MAX = 10_000;
const RETRY_INTERVAL_MS = 100;

/**
 * Runs `validate`, briefly retrying errors caused by too few hosts after a recent join. Scripts create a database as
 * soon as the last node joins, before membership has converged.
 */
export async function retryAfterJoin<T>(
  { queries, clock }: Pick<RedisDeps, "queries" | "clock">,
  validate: () => T,
  signal?: AbortSignal,
): Promise<T> {
  const endMs = clock.monotonicMs() + SETTLE_MS_MAX;
  for (;;) {
    try {
      return validate();
    } catch (error) {
      if (clock.monotonicMs() >= endMs || !isTransient(error) || !hasRecentJoin(queries, clock)) throw error;
    }
    await clock.sleep(RETRY_INTERVAL_MS, signal);
  }
}

function isTransient(error: unknown): boolean {
  if (isKind(error, "upgrade_required")) return error.facts.members.length === 0;
  const codes = ["insufficient_resources", "invalid_replication", "rack_awareness_violation"];
  return error instanceof RedisApiError && codes.includes(error.code);
}

function hasRecentJoin({ registry }: Queries, clock: RedisDeps["clock"]): boolean {
  const sinceMs = clock.now() - RECENT_JOIN_MS;
  return [...registry.members.values()].some(
    ({ status, addedAt }) => status === "joining" || addedAt > sinceMs,
  );
}
