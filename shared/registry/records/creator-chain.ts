import { Type, type Static } from "typebox";

import { Timestamp, Id } from "./shared-field-schemas.ts";

/** Who added a user or host and when, followed by who added that user, and so on. */
export const Provenance = Type.Array(Type.Object({ by: Id, at: Timestamp }));
export type Provenance = Static<typeof Provenance>;
