import { Type, type Static } from "typebox";

import { Id } from "./shared-field-schemas.ts";

/** A vshard router: a registered node that forwards requests to the replica sets. */
export const Router = Type.Object({ uuid: Id });
export type Router = Readonly<Static<typeof Router>>;
