import { Type, type Static } from "typebox";

import { At, Id } from "#shared/registry/records/fields.ts";

/** Who added a user or host and when, followed by who added that user, and so on. */
export const Origin = Type.Array(Type.Object({ by: Id, at: At }));
export type Origin = Static<typeof Origin>;
