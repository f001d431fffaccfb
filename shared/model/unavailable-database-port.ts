import { Type, type Static } from "typebox";

/** A replica set port that is unavailable to applications on a host. */
export const ClosedPort = Type.Object({
  port: Type.Integer({ minimum: 1, maximum: 65_535 }),
  reason: Type.String({ maxLength: 512 }),
});
export type ClosedPort = Readonly<Static<typeof ClosedPort>>;
