import { Type, type Static } from "typebox";

// Disks that more than one host may write say themselves who has: that holds where the registry is wrong, as one that was restored from a backup may be.

const WRITERS_MAX = 64;

/** The hosts that have run an instance on these disks, the last one last, each with its `term` (see Instance). */
export const Writers = Type.Array(
  Type.Object({ term: Type.Integer(), host: Type.String({ maxLength: 253 }) }),
  {
    maxItems: WRITERS_MAX,
  },
);
export type Writers = Static<typeof Writers>;
type Writer = Writers[number];

/** The same ones where it is the last already. */
export function withWriter(writers: Writers, writer: Writer): Writers {
  return writers.at(-1)?.term === writer.term ? writers : [...writers, writer].slice(-WRITERS_MAX);
}

/** Who has written them later than a registry at this index knows of. */
export function laterWriter(writers: Writers, index: number): Writer | undefined {
  return writers.find(({ term }) => term > index);
}

/** Who has written a copy that is to be overwritten, and never wrote the original. */
export function unknownWriter(copy: Writers, original: Writers): Writer | undefined {
  const last = copy.at(-1);
  return original.some(({ term }) => term === last?.term) ? undefined : last;
}
