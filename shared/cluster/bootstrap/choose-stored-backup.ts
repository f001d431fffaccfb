import { warningsAbout } from "#shared/lib/backup-choice.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { RegistryBackup } from "#shared/model/registry-backups.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { tagOfId } from "#shared/registry/queries/backup-ids.ts";
import { byNewestBackup, incarnationKeyOf } from "#shared/registry/queries/registry-backups.ts";
import { isSameClusterName } from "./compare-cluster-names.ts";

/**
 * Chooses the registry backup to recover from: the named one, or the newest if that is beyond doubt. Otherwise returns
 * why there is none, phrased to follow the store's location. A forged manifest can cause a refusal, but is not chosen
 * over an authenticated one.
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
  const trusted = mostTrusted(matching);
  const [newest] = trusted;
  if (newest === undefined) {
    const what = id === undefined ? `of the cluster ${clusterName}` : id;
    return `has no registry backup ${what}; its newest are ${listed(newestOfEach(newestFirst, clusterIdOf))}`;
  }
  const clusters = newestOfEach([...trusted, ...matching], clusterIdOf);
  if (clusters.length > 1)
    return `has backups of several clusters; choose one with --cluster NAME or --backup ID: ${listed(clusters)}`;
  // An incarnation whose agents predate authentication still counts as a rival: the authenticated one may be its drill.
  const tags = new Set(trusted.map((one) => tagOfId(one.id)));
  const heads = newestOfEach(
    [...trusted, ...matching.filter((one) => !tags.has(tagOfId(one.id)))],
    incarnationKeyOf,
  );
  const rivals = heads.filter(
    (one) => one !== newest && !heads.some((other) => trusted.includes(other) && succeeds(other, one)),
  );
  if (rivals.length === 0) return newest;
  const choices = [...rivals, newest].toSorted((a, b) => b.at - a.at);
  return `has backups of the cluster from after it was recovered elsewhere, as in a drill; choose one with --backup ID: ${listed(choices)}`;
}

/** Returns what the operator should know about the backup that a recovery takes. */
export function recoveryWarnings(
  all: readonly RegistryBackup[],
  chosen: RegistryBackup,
  { isNamed }: { readonly isNamed: boolean },
): string[] {
  const warnings = warningsAbout({ id: chosen.id, authenticated: chosen.authenticated });
  if (isNamed) return warnings;
  const series = all.filter(({ clusterId }) => clusterId === chosen.clusterId).toSorted(byNewestBackup);
  const [first = chosen] = series;
  if (first !== chosen)
    warnings.push(
      `backup ${first.id} claims to be newer, but the backup key does not authenticate it; it is used only with --backup`,
    );
  const former = mostTrusted(series.filter((one) => succeeds(chosen, one)))[0];
  if (former !== undefined)
    warnings.push(
      `backup ${chosen.id} is of incarnation ${chosen.incarnation}, which began with an earlier recovery; if that was a drill, use --backup ${former.id}`,
    );
  return warnings;
}

/** With a key: the authenticated backups, or else the encrypted ones, whose files are harder to forge. Or else all. */
export function mostTrusted(backups: readonly RegistryBackup[]): RegistryBackup[] {
  const rankOf = ({ authenticated, version }: RegistryBackup): number =>
    authenticated === false ? Number(version === ENCRYPTED_VERSION) : 2;
  const best = backups.reduce((rank, one) => Math.max(rank, rankOf(one)), 0);
  return backups.filter((one) => rankOf(one) === best);
}

/** Whether `later` is of an incarnation that was recovered from that of `earlier`, after `earlier` was taken. */
function succeeds(later: RegistryBackup, earlier: RegistryBackup): boolean {
  const tag = tagOfId(earlier.id);
  // A recovery by a version before 0.6 kept the tag, and did not record its time.
  if (tag === tagOfId(later.id)) return earlier.incarnation < later.incarnation && earlier.at <= later.at;
  return (later.ancestors ?? []).some((one) => one.tag === tag && earlier.at <= one.untilMs);
}

function clusterIdOf({ clusterId }: RegistryBackup): string {
  return clusterId;
}

function newestOfEach(
  newestFirst: readonly RegistryBackup[],
  keyOf: (backup: RegistryBackup) => string,
): RegistryBackup[] {
  return [...Map.groupBy(newestFirst, keyOf).values()].flatMap((all) => all.slice(0, 1));
}

function listed(backups: readonly RegistryBackup[]): string {
  return backups
    .slice(0, REFUSAL_NAMES_MAX)
    .map((one) => {
      const doubt = one.authenticated === false ? ", unauthenticated" : "";
      return `${one.id} (${one.clusterName}, incarnation ${one.incarnation}, ${isoSeconds(epochMs(one.at))}${doubt})`;
    })
    .join(", ");
}
