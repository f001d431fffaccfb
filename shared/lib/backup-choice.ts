/**
 * Who made a backup: this incarnation of the cluster; one that it was recovered from, before that recovery; any other
 * incarnation, such as a drill; or another cluster. `unknown` is for backups from before 0.4 that no member made.
 */
export const BACKUP_OWNERS = ["own", "ancestor", "other_incarnation", "other_cluster", "unknown"] as const;
export type BackupOwner = (typeof BACKUP_OWNERS)[number];

export type Findings = Pick<ListedBackup, "authenticated" | "problem">;

/** What a listing says about a backup. */
export interface ListedBackup {
  readonly id: string;
  readonly owner?: BackupOwner;
  /** Whether the backup key vouches for the manifest. Absent without a key. */
  readonly authenticated?: boolean | undefined;
  /** Why the backup cannot be restored now, phrased to follow its id. */
  readonly problem?: string | undefined;
}

export interface BackupChoice<B> {
  readonly backup: B | undefined;
  /** Doubts about the chosen backup, and why the newest one was passed over. */
  readonly warnings: readonly string[];
}

/**
 * Chooses among the backups of one database or instance, for a restore by name. Another incarnation's is never taken,
 * and another cluster's or an unauthenticated one only if there is no other.
 */
export function chooseBackup<B extends ListedBackup>(newestFirst: readonly B[]): BackupChoice<B> {
  const rankOf = ({ owner, authenticated }: B): number =>
    2 * Number(owner === "other_cluster" || owner === "unknown") + Number(authenticated === false);
  const [backup] = newestFirst
    .filter(({ owner, problem }) => owner !== "other_incarnation" && problem === undefined)
    .toSorted((a, b) => rankOf(a) - rankOf(b));
  const warnings = backup === undefined ? [] : warningsAbout(backup);
  const newer = backup === undefined ? newestFirst : newestFirst.slice(0, newestFirst.indexOf(backup));
  const doubted = newer.filter((one) => doubtsAbout(one).length > 0);
  const skipped = doubted.find(({ owner }) => owner === "own" || owner === "ancestor") ?? doubted[0];
  if (skipped === undefined) return { backup, warnings };
  const which = backup === undefined ? "backup" : "the newer backup";
  const note = `${which} ${skipped.id} is used only if you give its ID: it ${doubtsAbout(skipped).join(", and ")}`;
  return { backup, warnings: [...warnings, note] };
}

/** Returns what an operator should know before restoring a backup. */
export function warningsAbout(backup: ListedBackup): string[] {
  return doubtsAbout(backup).map((doubt) => `backup ${backup.id} ${doubt}`);
}

/** Summarizes the doubts about a backup for a table. Empty if there are none. */
export function backupNote({ owner, authenticated, problem }: ListedBackup): string {
  return [
    ...(owner === "other_incarnation" ? ["another incarnation's"] : []),
    ...(owner === "other_cluster" ? ["another cluster's"] : []),
    ...(authenticated === false ? ["unauthenticated"] : []),
    ...(problem === undefined ? [] : [problem]),
  ].join("; ");
}

function doubtsAbout({ owner, authenticated, problem }: ListedBackup): string[] {
  return [
    ...(owner === "other_incarnation"
      ? ["was made by another incarnation of this cluster, such as a drill"]
      : []),
    ...(owner === "other_cluster" ? ["was made by another cluster"] : []),
    ...(authenticated === false
      ? ["is not authenticated by the backup key, so anyone who can write to the store may have changed it"]
      : []),
    ...(problem === undefined ? [] : [problem]),
  ];
}

/** Finds the backup with an id in a listing, or without one chooses among those of the subject. */
export function backupFromListing<B extends ListedBackup>(
  newestFirst: readonly B[],
  id: string | undefined,
  isOfSubject: (backup: B) => boolean,
): BackupChoice<B> {
  if (id === undefined) return chooseBackup(newestFirst.filter(isOfSubject));
  const backup = newestFirst.find((one) => one.id === id);
  return { backup, warnings: backup === undefined ? [] : warningsAbout(backup) };
}

/** Returns the body of a request to restore a listed backup. It must not have changed since the listing. */
export function restoreBodyOf({ id, authenticated }: ListedBackup): {
  readonly backup: string;
  readonly authenticated?: true;
} {
  return { backup: id, ...(authenticated === true && { authenticated }) };
}
