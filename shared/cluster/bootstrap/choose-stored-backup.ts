import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { RegistryBackup } from "#shared/model/registry-backups.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { byNewestBackup } from "#shared/registry/queries/registry-backups.ts";
import { isSameClusterName } from "./compare-cluster-names.ts";

/**
 * Chooses the registry backup to recover from: the named one, or the newest if that is beyond doubt. Otherwise returns
 * why there is none, phrased to follow the store's location.
 */
export function chooseStoredBackup(
  all: readonly RegistryBackup[],
  { clusterName, id }: { readonly clusterName?: string | undefined; readonly id?: string | undefined },
): RegistryBackup | string {
  if (all.length === 0)
    return "has no registry backup; check the location and the right to read it. Versions before 0.5 store none";
  const newestFirst = all.toSorted(byNewestBackup);
  const matching = newestFirst.filter(
    (one) => (id ?? one.id) === one.id && isSameClusterName(clusterName ?? one.clusterName, one.clusterName),
  );
  const [newest] = matching;
  if (newest === undefined) {
    const what = id === undefined ? `of the cluster ${clusterName}` : id;
    return `has no registry backup ${what}; its newest are ${listed(newestOfEachCluster(newestFirst))}`;
  }
  const clusters = newestOfEachCluster(matching);
  if (clusters.length > 1)
    return `has backups of several clusters; choose one with --cluster NAME or --backup ID: ${listed(clusters)}`;
  // A trial recovery from the same store leaves a later incarnation, while the original cluster goes on.
  const later = matching.find((one) => one.incarnation < newest.incarnation && one.at > newest.at);
  if (later === undefined) return newest;
  return `has backups of the cluster from after it was recovered elsewhere; choose one with --backup ID: ${listed([later, newest])}`;
}

function newestOfEachCluster(newestFirst: readonly RegistryBackup[]): RegistryBackup[] {
  return [...Map.groupBy(newestFirst, ({ clusterId }) => clusterId).values()].flatMap((all) =>
    all.slice(0, 1),
  );
}

function listed(backups: readonly RegistryBackup[]): string {
  return backups
    .slice(0, REFUSAL_NAMES_MAX)
    .map(
      (one) =>
        `${one.id} (${one.clusterName}, incarnation ${one.incarnation}, ${isoSeconds(epochMs(one.at))})`,
    )
    .join(", ");
}
