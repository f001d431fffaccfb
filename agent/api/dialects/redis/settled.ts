import type { Queries } from "#agent/api/ports.ts";
import { isKind } from "#shared/errors/app-error.ts";

import type { RedisDeps } from "./deps.ts";
import { Coded } from "./errors.ts";

/** Time after a join by which all members have learned of the new host. */
const NEW_MS = 30_000;
/** How long a request waits for membership to converge. */
const SETTLE_MS_MAX = 10_000;
const LOOK_EVERY_MS = 100;

/**
 * Runs `validate`, briefly retrying errors caused by too few hosts after a recent join. Scripts create a database as
 * soon as the last node joins, before membership has converged.
 */
export async function onceSettled<T>(
  { queries, clock }: Pick<RedisDeps, "queries" | "clock">,
  judge: () => T,
  signal?: AbortSignal,
): Promise<T> {
  const endMs = clock.monotonicMs() + SETTLE_MS_MAX;
  for (;;) {
    try {
      return judge();
    } catch (error) {
      if (clock.monotonicMs() >= endMs || !mayPass(error) || !isNew(queries, clock)) throw error;
    }
    await clock.sleep(LOOK_EVERY_MS, signal);
  }
}

function mayPass(error: unknown): boolean {
  if (isKind(error, "upgrade_required")) return error.facts.members.length === 0;
  const codes = ["insufficient_resources", "invalid_replication", "rack_awareness_violation"];
  return error instanceof Coded && codes.includes(error.code);
}

function isNew({ registry }: Queries, clock: RedisDeps["clock"]): boolean {
  const sinceMs = clock.now() - NEW_MS;
  return [...registry.members.values()].some(
    ({ status, addedAt }) => status === "joining" || addedAt > sinceMs,
  );
}
