import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { identifiedBy, requestedLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { changesSince } from "#shared/registry/queries/recent-changes.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Split } from "./split-brain.ts";

/** Lists what is lost by discarding this side of a split brain. Empty without a split, when the request is refused. */
export function yieldLosses(state: Readonly<RegistryState>, split: Split | null): Loss[] {
  if (split === null) return [];
  const hosts = membersByUid(state).filter(({ peer, failedAt }) => peer !== split.peer && failedAt === null);
  const leaving = `These hosts leave the cluster, and each saves a registry backup: ${formatNameList(hosts.map(({ name }) => name))}.`;
  return [
    requestedLoss("uptime", leaving),
    identifiedBy(requestedLoss("data", lostChanges(state, split)), split.incarnation, split.partedAt),
  ];
}

function lostChanges(state: Readonly<RegistryState>, { partedAt }: Split): string {
  if (partedAt === null)
    return "Registry changes since the split are lost. The start time of the split is unknown.";
  const { entries, records, more } = changesSince(state, partedAt);
  const changed = [...records, ...(more > 0 ? [`${more} more`] : [])].join(", ");
  return `Registry log entries written since the split are lost (${entries} in total). They changed ${changed || "no existing record"}.`;
}
