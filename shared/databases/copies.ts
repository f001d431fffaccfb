/** A copy of a database's data from before it was reinitialized. */
export interface KeptCopy {
  readonly name: string;
  /** When the data was set aside. */
  readonly atMs: number;
  readonly bytes: number;
}

/** Minimum retention of the newest data copy, which may hold writes that exist nowhere else. */
const COPY_KEPT_MS = 7 * 86_400_000;
/** Maximum retained data copies per database, excluding the one about to be created. */
const COPIES_MAX = 3;

/**
 * Selects a database's retained copies to delete, oldest first: after a week, above the count limit, or when disk space
 * is short. The newest is deleted only for space, and never within a week.
 */
export function copiesToRemove(
  copies: readonly KeptCopy[],
  { nowMs, lacksBytes }: { readonly nowMs: number; readonly lacksBytes: number },
): readonly string[] {
  const oldestFirst = copies.toSorted((a, b) => a.atMs - b.atMs);
  const newest = oldestFirst.at(-1);
  let lacks = lacksBytes;
  return oldestFirst
    .filter((copy, place) => {
      const isOld = nowMs - copy.atMs >= COPY_KEPT_MS;
      const isOne = copy === newest;
      const isOneTooMany = place < oldestFirst.length - COPIES_MAX;
      const goes = isOne ? lacks > 0 && isOld : isOld || isOneTooMany || lacks > 0;
      if (goes) lacks -= copy.bytes;
      return goes;
    })
    .map(({ name }) => name);
}
