import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import type { ImageBackup, RegistryBackup } from "#shared/model/registry-backups.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { incarnationTagOf, isOwnBackup, ownTagOf } from "./backup-ids.ts";
import { byNewestBackup, neededImageFiles, usableImageBackups } from "./registry-backups.ts";
import { newestUsableBackup } from "./usable-backups.ts";

// What drills and ancestors have left in the backup store, and what of that an operator may delete.

type State = Readonly<RegistryState>;

export const DELETE_INCARNATION_TASK = "backups.delete-incarnation";

/** An ancestor that has stored something within this time, and since the recovery, counts as running. */
const RUNNING_MS = 86_400_000;

export interface StoreContents {
  readonly databases: readonly DatabaseBackup[];
  readonly instances: readonly InstanceBackup[];
  readonly registry: readonly RegistryBackup[];
  readonly images: readonly ImageBackup[];
}

/** Summarizes the backups of each of the cluster's incarnations, the most recently active first. */
export function storedIncarnations(state: State, contents: StoreContents) {
  const ancestors = new Set(state.cluster?.ancestry?.ancestors.map(({ tag }) => tag));
  const relationOf = (tag: string) => {
    if (tag === ownTagOf(state)) return "current" as const;
    return ancestors.has(tag) ? ("ancestor" as const) : ("other" as const);
  };
  const summaries = [...Map.groupBy(allOf(contents), (one) => incarnationTagOf(state, one))].flatMap(
    ([tag, backups]) => {
      if (tag === null) return [];
      const registry = contents.registry.filter((one) => incarnationTagOf(state, one) === tag);
      return {
        tag,
        relation: relationOf(tag),
        incarnation: registry.toSorted(byNewestBackup)[0]?.incarnation ?? null,
        backups: backups.length,
        bytes: backups.reduce((sum, { bytes }) => sum + bytes, 0),
        newest_at_ms: backups.reduce((newest, { at }) => Math.max(newest, at), 0),
        removable: allOf(removableOf(state, contents, tag)).length,
      };
    },
  );
  return summaries.toSorted((a, b) => b.newest_at_ms - a.newest_at_ms);
}

/** Returns why an incarnation's backups must not be deleted, or null if they may. */
export function whyKeptWhole(
  state: State,
  { tag, newest_at_ms: newestMs }: { readonly tag: string; readonly newest_at_ms: number },
  nowMs: number,
): string | null {
  if (tag === ownTagOf(state)) return "they are this cluster's own";
  const ancestor = state.cluster?.ancestry?.ancestors.find((one) => one.tag === tag);
  return ancestor !== undefined && newestMs > Math.max(ancestor.untilMs, nowMs - RUNNING_MS)
    ? "this cluster was recovered from that incarnation, which has gone on storing backups within the last day; it may be the production cluster"
    : null;
}

/**
 * Selects another incarnation's backups, except what this cluster relies on: inherited snapshots, what it would restore
 * by name, its last registry backup until it has its own, and the only copy of a needed image file.
 */
export function removableOf(state: State, contents: StoreContents, tag: string): StoreContents {
  const { databases, instances, registry, images } = contents;
  const isOfTag = (one: StoredBackup): boolean =>
    tag !== ownTagOf(state) && incarnationTagOf(state, one) === tag;
  const series: (readonly StoredBackup[])[] = [
    ...Map.groupBy(databases, ({ replicaset }) => replicaset).values(),
    ...Map.groupBy(instances, ({ instance }) => instance).values(),
    registry,
  ];
  const relied = new Set(series.map((backups) => newestUsableBackup(state, backups)));
  const isRemovable = (one: StoredBackup): boolean => isOfTag(one) && !relied.has(one);
  const needed = neededImageFiles(
    state,
    registry.filter((one) => !isRemovable(one)),
  );
  for (const copy of usableImageBackups(state, images)) if (!isOfTag(copy)) needed.delete(copy.checksum);
  return {
    databases: databases.filter(isRemovable),
    instances: instances.filter((one) => isRemovable(one) && (one.job === null || !isOwnBackup(state, one))),
    registry: registry.filter(isRemovable),
    images: images.filter((one) => isOfTag(one) && !needed.has(one.checksum)),
  };
}

function allOf({ databases, instances, registry, images }: StoreContents): StoredBackup[] {
  return [...databases, ...instances, ...registry, ...images];
}
