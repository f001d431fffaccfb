import { BACKUPS_RETAINED } from "#shared/lib/limits.ts";
import { filesOf } from "#shared/model/images.ts";
import type { ImageBackup, RegistryBackup } from "#shared/model/registry-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { Topic } from "#shared/registry/tables.ts";
import { isOwnBackup, UNFINISHED_MS_MAX } from "./backup-ids.ts";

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
  "profiles",
  "elasticClusters",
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
export function hasData({ replicaSets, images, secrets, instances }: State): boolean {
  return (
    replicaSets.size + images.size + secrets.size > 0 ||
    instances.values().some(({ disks }) => disks.length > 0)
  );
}

/** Returns the checksums of the images' uploaded files. Files with a URL can be downloaded again. */
export function uploadedImageFiles({ images }: State): string[] {
  const files = [...images.values()].flatMap(({ definition }) => filesOf(definition));
  return [...new Set(files.flatMap(({ url, checksum }) => (url === undefined ? checksum : [])))];
}

/** Selects what this cluster has stored. Both the name and the manifest must say so. */
export function ownBackups<M extends RegistryBackup | ImageBackup>(state: State, all: readonly M[]): M[] {
  return all.filter((one) => one.clusterId === state.cluster?.id && isOwnBackup(state, one));
}

export function byNewestBackup(a: RegistryBackup, b: RegistryBackup): number {
  return b.incarnation - a.incarnation || b.index - a.index || b.at - a.at;
}

/**
 * Selects the cluster's registry backups to delete. Each incarnation keeps its newest backup. Of those that have not
 * expired, it keeps the last few and each day's last. A later incarnation is another copy of the cluster.
 */
export function expiredRegistryBackups(
  state: State,
  all: readonly RegistryBackup[],
  { incarnation, beforeMs }: { readonly incarnation: number; readonly beforeMs: number },
): RegistryBackup[] {
  const own = ownBackups(state, all).filter((one) => one.incarnation <= incarnation);
  const dayOf = (backup: RegistryBackup | undefined): number => Math.floor((backup?.at ?? NaN) / DAY_MS);
  return [...Map.groupBy(own.toSorted(byNewestBackup), (one) => one.incarnation).values()].flatMap((series) =>
    series.filter((one, i) => {
      const isSurplus = i >= BACKUPS_RETAINED && dayOf(one) === dayOf(series[i - 1]);
      return i > 0 && (one.at < beforeMs || isSurplus);
    }),
  );
}

/** Selects the cluster's image files that neither the registry nor a kept backup names. A new one may be about to be named. */
export function unusedImageBackups(
  state: State,
  all: readonly ImageBackup[],
  kept: readonly RegistryBackup[],
  nowMs: number,
): ImageBackup[] {
  const used = new Set([
    ...uploadedImageFiles(state),
    ...ownBackups(state, kept).flatMap(({ images }) => images),
  ]);
  return ownBackups(state, all).filter(
    ({ checksum, at }) => !used.has(checksum) && nowMs - at > UNFINISHED_MS_MAX,
  );
}
