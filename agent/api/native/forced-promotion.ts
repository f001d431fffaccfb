import type { Queries } from "#agent/api/ports.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { whyNotForcible } from "#shared/databases/ha/forced-promotion.ts";
import { PROMOTION_MS, RETRY_MS } from "#shared/databases/ha/timing.ts";
import { placedReplicasOf } from "#shared/databases/plans/provision-replica-set.ts";
import { matchesName } from "#shared/databases/plans/switchover.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Database } from "#shared/registry/queries/databases.ts";

/**
 * Throws if a database without a primary could not get this one even by force. Only the replica's host knows its data,
 * and the job's plan sees only the registry. The plan refuses an unknown replica, and one whose host is down.
 */
export async function requireForcible(
  { queries, clock }: { readonly queries: Queries; readonly clock: Clock },
  database: Database,
  to: string,
): Promise<void> {
  const { registry, membership, engines } = queries;
  const replica = placedReplicasOf(queries, database).find((one) => matchesName(one, to));
  if (replica?.place === undefined || engines === undefined) return;
  const { uuid: node, hostname, place } = replica;
  const deadlineMs = clock.monotonicMs() + PROMOTION_MS;
  for (;;) {
    const primary = registry.masters.get(database.id);
    if (primary?.node !== null || !membership.isAlive(place.peer)) return;
    const status = (await engines.of([place.peer])).get(place.peer)?.find(({ uuid }) => uuid === node);
    const obstacle = whyNotForcible(primary, { node, engine: place.engine }, status?.report ?? null);
    if (obstacle === null) return;
    if (obstacle.mayPass !== true || clock.monotonicMs() >= deadlineMs)
      throw new AppError("change_refused", {
        what: `promote the replica on ${hostname}`,
        reason: `it ${obstacle.reason}`,
      });
    await clock.sleep(RETRY_MS);
  }
}
