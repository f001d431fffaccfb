import type { EngineReport } from "#shared/model/engine-status.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { predatesRestore } from "./data-position.ts";
import { isLoading } from "./readiness.ts";
import { holdsData, wasKnownToPrimary, type SetReplica } from "./replica-set-view.ts";

/**
 * Returns why an election passes over a replica even if an operator names it, phrased to follow its name; or null.
 * `mayPass`: the replica may only be starting.
 */
export function whyNotForcible(
  primary: Primary,
  { node, engine }: Pick<SetReplica, "node" | "engine">,
  report: EngineReport | null,
): { readonly reason: string; readonly mayPass?: true } | null {
  const remedy = "choose another replica, or restore a backup with `muster databases restore`";
  if (report === null) return { reason: "is not responding", mayPass: true };
  if (isLoading(report)) return { reason: "is still loading its data", mayPass: true };
  if (primary.begun !== true) return null;
  if (!holdsData(report, engine))
    return { reason: `has no data, and would empty the other replicas; ${remedy}` };
  if (predatesRestore(primary, report.generation))
    return { reason: `has only the data from before the last restore; ${remedy}` };
  if (report.stuck === true) return { reason: `stopped with unconfirmed writes; ${remedy}` };
  return wasKnownToPrimary(primary, node)
    ? null
    : { reason: `was added without the last primary's knowledge, which may still be running; ${remedy}` };
}
