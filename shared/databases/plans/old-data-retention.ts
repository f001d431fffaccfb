/** A copy of a database's data from before it was reinitialized. */
export interface RetainedData {
  readonly name: string;
  readonly atMs: number;
  readonly bytes: number;
}

/** Minimum retention of the newest data copy, which may hold writes that exist nowhere else. */
const RETENTION_MS = 7 * 86_400_000;
/** Maximum retained data copies per database, excluding the one about to be created. */
const COPIES_MAX = 3;

/**
 * Selects a database's retained copies to delete, oldest first: after a week, above the count limit, or when disk space
 * is short. The newest is deleted only for space, and never within a week.
 */
export function retainedDataToRemove(
  copies: readonly RetainedData[],
  { nowMs, lacksBytes }: { readonly nowMs: number; readonly lacksBytes: number },
): readonly string[] {
  const oldestFirst = copies.toSorted((a, b) => a.atMs - b.atMs);
  const newest = oldestFirst.at(-1);
  let missingBytes = lacksBytes;
  return oldestFirst
    .filter((copy, index) => {
      const isOld = nowMs - copy.atMs >= RETENTION_MS;
      const isNewest = copy === newest;
      const isOneTooMany = index < oldestFirst.length - COPIES_MAX;
      const isRemoved = isNewest ? missingBytes > 0 && isOld : isOld || isOneTooMany || missingBytes > 0;
      if (isRemoved) missingBytes -= copy.bytes;
      return isRemoved;
    })
    .map(({ name }) => name);
}
