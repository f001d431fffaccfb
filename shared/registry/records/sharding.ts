import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";

/** How data is sharded across replica sets. A single record exists once sharding is enabled. */
export const Sharding = Type.Object({
  name: Id,
  bucketCount: Count,
  /** The previous bucket count, set to confirm that its data was deleted. Required to change the count. */
  replaces: Type.Optional(Count),
});
export type Sharding = Readonly<Static<typeof Sharding>>;
