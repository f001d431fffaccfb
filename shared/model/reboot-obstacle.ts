import { Type, type Static } from "typebox";

import { Nullable } from "./nullable.ts";

/** One reason why a host should not go down now. */
export const RebootObstacle = Type.Object({
  /** A clause, such as "host two is rebooting". */
  text: Type.String(),
  /** What the operator must do. Null if the obstacle may pass by itself. */
  remedy: Nullable(Type.String()),
});
export type RebootObstacle = Readonly<Static<typeof RebootObstacle>>;
