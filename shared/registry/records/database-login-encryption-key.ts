import { Type, type Static } from "typebox";

import { Count, Id } from "./shared-field-schemas.ts";

/** The active login encryption key. The registry stores only its ID; members hold the key in files. */
export const LoginKey = Type.Object({
  id: Id,
  /** Log index at which the login key's initial holders were all members. Hosts removed by then never had it. */
  asOf: Count,
  /** The log may contain cleartext logins up to this index; 0 if it never did. */
  clearUntil: Count,
});
export type LoginKey = Readonly<Static<typeof LoginKey>>;
