import { Type, type Static } from "typebox";

// Disks that several hosts may write record their own writer history. It stays correct when the registry is wrong, e.g.
// after a restore from backup.

const WRITERS_MAX = 64;

const Writer = Type.Object({ term: Type.Integer(), host: Type.String({ maxLength: 253 }) });
/** The hosts that have run an instance on these disks, oldest first, each with its `term` (see `Instance`). */
export const DiskWriters = Type.Array(Writer, { maxItems: WRITERS_MAX });
export type DiskWriters = Static<typeof DiskWriters>;
type Writer = DiskWriters[number];

/** Appends a host to a disk's writer history, or returns the same array if it is already the latest writer. */
export function withWriter(writers: DiskWriters, writer: Writer): DiskWriters {
  return writers.at(-1)?.term === writer.term ? writers : [...writers, writer].slice(-WRITERS_MAX);
}

export function laterWriter(writers: DiskWriters, index: number): Writer | undefined {
  return writers.find(({ term }) => term > index);
}

/** Returns the last host to write a disk copy about to be overwritten, if it never wrote the original. */
export function unknownWriter(copy: DiskWriters, original: DiskWriters): Writer | undefined {
  const last = copy.at(-1);
  return original.some(({ term }) => term === last?.term) ? undefined : last;
}
