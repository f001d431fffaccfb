import { BACKUPS_RETAINED } from "#shared/lib/limits.ts";
import { filesOf } from "#shared/model/images.ts";
import type { ImageBackup, RegistryBackup } from "#shared/model/registry-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { SCALING_GROUPS_TOPIC, type Topic } from "#shared/registry/tables.ts";
import { incarnationTagOf, isOwnBackup, ownTagOf, tagOfId, UNFINISHED_MS_MAX } from "./backup-ids.ts";
import { deletableBackups, retentionTimeOf, type Retention } from "./backup-retention.ts";
import { hasDatabases } from "./databases.ts";

// When the registry is backed up, and which of its backups and image files the backup store keeps.

type State = Readonly<RegistryState>;

const DAY_MS = 86_400_000;
/** Limits how often a large registry is backed up after changes. */
const BYTES_PER_MS_MAX = 20;

/** The records without which a recovery cannot bring the cluster's work back. */
const NEEDED_FOR_RECOVERY: readonly Topic[] = [
  "members",
  "users",
  "settings",
  "loginKeys",
  "secrets",
  "acmeAccounts",
  "siteCertificates",
  "images",
  "configVersions",
  "masters",
  "instances",
  "volumes",
  "profiles",
  SCALING_GROUPS_TOPIC,
  "tasks",
];

export type LastBackup = Pick<RegistryBackup, "index" | "at" | "bytes">;

/** A changed registry is due after `intervalMs`, or already after `gapMs` if a recovery needs the change. */
export function isRegistryBackupDue(
  state: State,
  last: LastBackup | null,
  {
    nowMs,
    intervalMs,
    gapMs,
  }: { readonly nowMs: number; readonly intervalMs: number; readonly gapMs: number },
): boolean {
  if (last === null) return true;
  if (last.index >= state.index) return false;
  // A time in the future is ignored.
  const ageMs = nowMs < last.at ? Infinity : nowMs - last.at;
  const isNeeded = NEEDED_FOR_RECOVERY.some((topic) => state.topicVersions[topic] > last.index);
  return ageMs >= intervalMs || (isNeeded && ageMs >= Math.max(gapMs, last.bytes / BYTES_PER_MS_MAX));
}

/** Whether the cluster has anything that its hosts' loss would destroy. */
export function hasData(state: State): boolean {
  const { images, secrets, instances, volumes } = state;
  return (
    hasDatabases(state) ||
    images.size + secrets.size + volumes.size > 0 ||
    instances.values().some(({ disks }) => disks.length > 0)
  );
}

/** Returns the checksums of the images' uploaded files. Files with a URL can be downloaded again. */
export function uploadedImageFiles({ images }: State): string[] {
  const files = [...images.values()].flatMap(({ definition }) => filesOf(definition));
  return [...new Set(files.flatMap(({ url, checksum }) => (url === undefined ? checksum : [])))];
}

/** Selects what any incarnation of this cluster has stored. Both the name and the manifest must say so. */
export function clusterBackups<M extends RegistryBackup | ImageBackup>(state: State, all: readonly M[]): M[] {
  return all.filter((one) => one.clusterId === state.cluster?.id && incarnationTagOf(state, one) !== null);
}

export function byNewestBackup(a: RegistryBackup, b: RegistryBackup): number {
  return b.incarnation - a.incarnation || b.index - a.index || b.at - a.at;
}

/** Identifies the incarnation of a registry backup. Two drills have the same number, and recoveries before 0.6 the same tag. */
export function incarnationKeyOf({ id, incarnation }: RegistryBackup): string {
  return `${tagOfId(id)} ${incarnation}`;
}

/**
 * Returns the backup that the next one is timed from. Null if another cluster has been recovered from this one since:
 * only a newer backup shows a later recovery that this incarnation went on.
 */
export function lastRegistryBackup(
  state: State,
  all: readonly RegistryBackup[],
  incarnation: number,
): RegistryBackup | null {
  const [series, tag] = [clusterBackups(state, all), ownTagOf(state)];
  const [last] = series
    .filter(
      (one) => tagOfId(one.id) === tag && one.incarnation === incarnation && one.authenticated !== false,
    )
    .toSorted(byNewestBackup);
  if (last === undefined || last.problem !== undefined) return null;
  const forks = series.flatMap(({ ancestors = [] }) => ancestors);
  return forks.some((one) => one.tag === tag && one.untilMs >= last.at) ? null : last;
}

/** Selects the image files that this cluster can count on. */
export function usableImageBackups(state: State, all: readonly ImageBackup[]): ImageBackup[] {
  return clusterBackups(state, all).filter((one) => isOwnBackup(state, one) && isSound(one));
}

/**
 * Selects the cluster's registry backups to delete. Each incarnation keeps its newest backup. Of those that have not
 * expired, it keeps the last few and each day's last. A later incarnation is another copy of the cluster.
 */
export function expiredRegistryBackups(
  state: State,
  all: readonly RegistryBackup[],
  { incarnation, ...retention }: Retention & { readonly incarnation: number },
): RegistryBackup[] {
  const own = deletableBackups(state, clusterBackups(state, all), retention).filter(
    (one) => one.incarnation <= incarnation,
  );
  const isExpired = (one: RegistryBackup): boolean =>
    retentionTimeOf(one) < retention.nowMs - retention.keepMs;
  const dayOf = (backup: RegistryBackup | undefined): number => Math.floor((backup?.at ?? NaN) / DAY_MS);
  return [...Map.groupBy(own.toSorted(byNewestBackup), incarnationKeyOf).values()].flatMap((listed) => {
    // Forged and damaged backups take no place among the kept ones.
    const series = listed.some(isSound) ? listed.filter(isSound) : listed;
    const thinned = series.filter((one, i) => {
      const isSurplus = i >= BACKUPS_RETAINED && dayOf(one) === dayOf(series[i - 1]);
      return i > 0 && (isExpired(one) || isSurplus);
    });
    return [...thinned, ...listed.filter((one) => !series.includes(one) && isExpired(one))];
  });
}

/** Returns the checksums of the files that the registry names, or a backup of any of the cluster's incarnations. */
export function neededImageFiles(state: State, kept: readonly RegistryBackup[]): Set<string> {
  return new Set([
    ...uploadedImageFiles(state),
    ...clusterBackups(state, kept).flatMap(({ images }) => images),
  ]);
}

/**
 * Selects the cluster's image files that are not needed, and the unreadable ones that have been stored again. A new one
 * may be about to be named.
 */
export function unusedImageBackups(
  state: State,
  all: readonly ImageBackup[],
  kept: readonly RegistryBackup[],
  retention: Retention,
): ImageBackup[] {
  const needed = neededImageFiles(state, kept);
  const usable = new Set(usableImageBackups(state, all).map(({ checksum }) => checksum));
  return deletableBackups(state, clusterBackups(state, all), retention, [...all, ...kept]).filter((one) => {
    const isReplaced = one.problem !== undefined && usable.has(one.checksum);
    return (
      (isReplaced || !needed.has(one.checksum)) && retention.nowMs - retentionTimeOf(one) > UNFINISHED_MS_MAX
    );
  });
}

function isSound({ authenticated, problem }: RegistryBackup | ImageBackup): boolean {
  return authenticated !== false && problem === undefined;
}
