import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { BackupOwner } from "#shared/lib/backup-choice.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { ANCESTORS_MAX, type Ancestry } from "#shared/model/stored-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Other programs, other clusters and other incarnations of this cluster may use the same bucket or directory. A backup's id ends with a tag
// of its writer, so the name of each file and upload proves who wrote it, even if backup.json was never written. A new cluster's tag comes from
// its id. Each recovery draws another one, and its ids end with both: `.CLUSTER.INCARNATION`.

type State = Pick<RegistryState, "cluster" | "members">;
type Origin = Pick<DatabaseBackup, "at" | "host" | "node">;
/** What identifies a backup's writer. Only database backups have a node. */
export type BackupOrigin = Pick<DatabaseBackup, "id" | "at" | "host"> & { readonly node?: string };

const TAG_CHARS = 10;
const TAGGED = new RegExp(String.raw`^\d{4}-\d\d-\d\dT\d{6}Z-[\w.-]+\.([a-z\d]{${TAG_CHARS}})$`);
const TIMED = /^(\d{4}-\d\d-\d\dT\d\d)(\d\d)(\d\dZ)-/;

/** An unfinished backup older than this is no longer being written. */
export const UNFINISHED_MS_MAX = 86_400_000;

/** Returns a backup id that is not yet taken: two backups may be requested in the same second. */
export function newBackupId(state: State, origin: Origin, taken: ReadonlySet<string>): string {
  const tags = [...new Set([clusterTagOf(state), ownTagOf(state)])].join(".");
  for (let number = 1; ; number += 1) {
    const id = `${stemOf(origin)}${number === 1 ? "" : `.${number}`}.${tags}`;
    if (!taken.has(id)) return id;
  }
}

/** The one rule for whose a backup is. An ancestor's backups belong to this cluster only up to the recovery. */
export function ownerOfBackup(state: State, backup: BackupOrigin): BackupOwner {
  const tag = incarnationTagOf(state, backup);
  if (tag === null) return tagOfId(backup.id) === null ? "unknown" : "other_cluster";
  if (tag === ownTagOf(state)) return "own";
  const { ancestors = [] } = state.cluster?.ancestry ?? {};
  const isInherited = ancestors.some((one) => one.tag === tag && backup.at <= one.untilMs);
  return isInherited || (tag === clusterTagOf(state) && isByOlderAgent(state, backup))
    ? "ancestor"
    : "other_incarnation";
}

/** Whether this incarnation made the backup, or an ancestor did before the recovery. */
export function isOwnBackup(state: State, backup: BackupOrigin): boolean {
  const owner = ownerOfBackup(state, backup);
  return owner === "own" || owner === "ancestor";
}

/**
 * Returns the tag of the incarnation that made a backup, or null if another cluster did. Ids from before 0.4 have no tag:
 * such a backup counts if a member made it during the cluster's lifetime.
 */
export function incarnationTagOf(state: State, backup: BackupOrigin): string | null {
  const { id, node, host, at } = backup;
  const [tag, clusterTag] = [tagOfId(id), clusterTagOf(state)];
  if (tag !== null && (node === undefined || id !== stemOf({ at, host, node })))
    return tag === clusterTag || id.endsWith(`.${clusterTag}.${tag}`) ? tag : null;
  const isByMember = node !== undefined && state.members.values().some(({ name }) => name === host);
  return isByMember && at >= (state.cluster?.createdAt ?? Infinity) ? clusterTag : null;
}

export function tagOfId(id: string): string | null {
  return TAGGED.exec(id)?.[1] ?? null;
}

/** Returns the second that a backup's id begins with, in epoch milliseconds. */
export function timeOfId(id: string): number | null {
  const [, hour, minute, second] = TIMED.exec(id) ?? [];
  // oxlint-disable-next-line no-restricted-globals -- parses a time, and reads no clock
  const atMs = Date.parse(`${hour}:${minute}:${second}`);
  return hour === undefined || Number.isNaN(atMs) ? null : atMs;
}

/** Whether an unfinished backup may be deleted: this cluster started it, more than UNFINISHED_MS_MAX ago. */
export function isAbandonedBackup(state: State, id: string, nowMs: number): boolean {
  const at = timeOfId(id) ?? nowMs;
  return at < nowMs - UNFINISHED_MS_MAX && isOwnBackup(state, { id, at, host: "" });
}

/** The tag of the backups that this incarnation writes. Recoveries by versions before 0.6 kept the cluster's tag. */
export function ownTagOf(state: State): string {
  return state.cluster?.ancestry?.tag ?? clusterTagOf(state);
}

/** Returns the ancestry of a cluster that is recovered from `state`. `lineage` is random. */
export function ancestryAfterRecovery(
  state: State,
  { lineage, atMs }: { readonly lineage: string; readonly atMs: number },
): Ancestry {
  const parent = { tag: ownTagOf(state), untilMs: atMs };
  return {
    tag: tagFrom(lineage),
    ancestors: [...(state.cluster?.ancestry?.ancestors ?? []), parent].slice(-ANCESTORS_MAX),
  };
}

/** Whether a host that may have run a version before 0.6 made the backup after it rejoined. Those write the cluster's tag. */
function isByOlderAgent({ cluster, members }: State, { host, at }: BackupOrigin): boolean {
  const { except = host, untilMs = Infinity } = cluster?.ancestry?.olderAgents ?? {};
  if (host === except || at > untilMs) return false;
  return members
    .values()
    .some(
      ({ name, addedAt, tookOverAt = addedAt, failedAt }) =>
        name === host && at >= tookOverAt && at < (failedAt ?? Infinity),
    );
}

function stemOf({ at, host, node }: Origin): string {
  return `${isoSeconds(epochMs(at)).replaceAll(":", "")}-${host}-${node}`.replaceAll(/[^\w.-]/g, "_");
}

function clusterTagOf({ cluster }: State): string {
  return tagFrom(cluster?.id ?? "");
}

function tagFrom(id: string): string {
  return id
    .replaceAll(/[^a-z\d]/g, "")
    .padEnd(TAG_CHARS, "0")
    .slice(0, TAG_CHARS);
}
