import { backupsToRemove, type StoredBackup } from "#shared/model/stored-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { incarnationTagOf, ownerOfBackup, timeOfId, type BackupOrigin } from "./backup-ids.ts";
import { newestUsableBackup } from "./usable-backups.ts";

// Which backups a cluster may delete. A recovered cluster cannot know that its ancestor is dead, and anyone who can write to the store can
// change a manifest.

type State = Pick<RegistryState, "cluster" | "members">;
type Listed = BackupOrigin & Pick<StoredBackup, "bytes" | "mac" | "authenticated" | "problem">;

export interface Retention {
  readonly nowMs: number;
  readonly keepMs: number;
}

/** An ancestor that has stored something within this time is running, however short this cluster's retention is. */
const SILENCE_MS_MIN = 7 * 86_400_000;

/**
 * Selects what to delete of one database's or instance's backups: this incarnation's expired ones, and its oldest while
 * space is short. A silent ancestor's expire too. Each incarnation's newest usable backup stays.
 */
export function expiredBackups(
  state: State,
  series: readonly Listed[],
  { lacksBytes, ...retention }: Retention & { readonly lacksBytes: number },
): readonly string[] {
  const beforeMs = retention.nowMs - retention.keepMs;
  const own = series.filter((one) => isTakenOver(state, one));
  const inherited = ofSilentAncestors(state, series, retention).filter((one) => !own.includes(one));
  const byAncestor = Map.groupBy(inherited, (one) => incarnationTagOf(state, one));
  return [
    ...removable(state, own, { beforeMs, lacksBytes }),
    ...[...byAncestor.values()].flatMap((all) => removable(state, all, { beforeMs, lacksBytes: 0 })),
  ];
}

/** Selects the backups that this cluster may delete once they have expired. */
export function deletableBackups<B extends BackupOrigin>(
  state: State,
  backups: readonly B[],
  retention: Retention,
  evidence: readonly BackupOrigin[] = backups,
): B[] {
  const inherited = new Set(ofSilentAncestors(state, backups, retention, evidence));
  return backups.filter((one) => inherited.has(one) || isTakenOver(state, one));
}

/**
 * Whether this incarnation made a backup, or a host did that has since left the ancestor for this incarnation, as after
 * the loss of most voters. A host that replaces another has a later `addedAt`, even under the same name.
 */
function isTakenOver(state: State, backup: BackupOrigin): boolean {
  const owner = ownerOfBackup(state, backup);
  if (owner !== "ancestor") return owner === "own";
  return state.members
    .values()
    .some(({ name, addedAt, failedAt }) => name === backup.host && addedAt <= backup.at && failedAt === null);
}

/**
 * Selects the inherited backups of those ancestors that have added nothing to `evidence` for a whole retention period
 * since the recovery. A running ancestor expires its backups itself, by its own settings.
 */
function ofSilentAncestors<B extends BackupOrigin>(
  state: State,
  backups: readonly B[],
  { nowMs, keepMs }: Retention,
  evidence: readonly BackupOrigin[] = backups,
): B[] {
  const sinceMs = nowMs - Math.max(keepMs, SILENCE_MS_MIN);
  const running = new Set(
    evidence.filter(({ at }) => at >= sinceMs).map((one) => incarnationTagOf(state, one)),
  );
  const silent = (state.cluster?.ancestry?.ancestors ?? []).flatMap(({ tag, untilMs }) =>
    untilMs < sinceMs && !running.has(tag) ? [tag] : [],
  );
  return backups.filter(
    (one) => silent.includes(incarnationTagOf(state, one) ?? "") && ownerOfBackup(state, one) === "ancestor",
  );
}

/** Returns a backup's time for retention. A changed manifest cannot make it older than its id says. */
export function retentionTimeOf({
  id,
  at,
  authenticated,
}: Pick<Listed, "id" | "at" | "authenticated">): number {
  return authenticated === false ? Math.max(at, timeOfId(id) ?? at) : at;
}

function removable(
  state: State,
  backups: readonly Listed[],
  limits: Parameters<typeof backupsToRemove>[1],
): readonly string[] {
  const kept = newestUsableBackup(state, backups) ?? backups.toSorted((a, b) => b.at - a.at)[0];
  if (kept === undefined) return [];
  // If no manifest verifies, the key file may be wrong or unreadable, and the signed backups may all be authentic.
  const others = backups.filter(
    (one) => one !== kept && (kept.authenticated !== false || one.mac === undefined),
  );
  const dated = others.map((one) => ({ ...one, at: retentionTimeOf(one) }));
  return backupsToRemove([...dated, { ...kept, at: Infinity }], limits);
}
