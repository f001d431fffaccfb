import { Type, type Static } from "typebox";

/** The result of a drain's first operation: what has moved, and what has not and why, as lines of text. */
export const DrainReport = Type.Object({ done: Type.Array(Type.String()), left: Type.Array(Type.String()) });
export type DrainReport = Static<typeof DrainReport>;
