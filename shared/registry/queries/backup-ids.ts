import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// Other programs and other clusters may use the same bucket or directory. A backup's id ends with a tag of its cluster, so the name of each file and
// upload proves which cluster wrote it, even if backup.json was never written.

type State = Pick<RegistryState, "cluster" | "members">;
type Origin = Pick<DatabaseBackup, "at" | "host" | "node">;

const TAG_CHARS = 10;
const TAGGED = new RegExp(String.raw`^(\d{4}-\d\d-\d\dT\d\d)(\d\d)(\d\dZ)-[\w.-]+\.([a-z\d]{${TAG_CHARS}})$`);

/** An unfinished backup older than this is no longer being written. */
export const UNFINISHED_MS_MAX = 86_400_000;

/** Returns a backup id that is not yet taken: two backups may be requested in the same second. */
export function newBackupId(state: State, origin: Origin, taken: ReadonlySet<string>): string {
  for (let number = 1; ; number += 1) {
    const id = `${stemOf(origin)}${number === 1 ? "" : `.${number}`}.${tagOf(state)}`;
    if (!taken.has(id)) return id;
  }
}

/** Whether this cluster made the backup. Ids from before 0.4 have no tag: such a backup counts if a member made it during the cluster's lifetime. */
export function isOwnBackup(state: State, backup: Origin & Pick<DatabaseBackup, "id">): boolean {
  if (TAGGED.test(backup.id) && backup.id !== stemOf(backup)) return hasClusterTag(state, backup.id);
  const isByMember = state.members.values().some(({ name }) => name === backup.host);
  return isByMember && backup.at >= (state.cluster?.createdAt ?? Infinity);
}

export function hasClusterTag(state: State, id: string): boolean {
  return TAGGED.exec(id)?.[4] === tagOf(state);
}

/** Whether an unfinished backup may be deleted: this cluster started it, more than UNFINISHED_MS_MAX ago. */
export function isAbandonedBackup(state: State, id: string, nowMs: number): boolean {
  const [, hour, minute, second, tag] = TAGGED.exec(id) ?? [];
  return (
    tag === tagOf(state) && `${hour}:${minute}:${second}` < isoSeconds(epochMs(nowMs - UNFINISHED_MS_MAX))
  );
}

function stemOf({ at, host, node }: Origin): string {
  return `${isoSeconds(epochMs(at)).replaceAll(":", "")}-${host}-${node}`.replaceAll(/[^\w.-]/g, "_");
}

function tagOf({ cluster }: State): string {
  return (cluster?.id ?? "")
    .replaceAll(/[^a-z\d]/g, "")
    .padEnd(TAG_CHARS, "0")
    .slice(0, TAG_CHARS);
}
