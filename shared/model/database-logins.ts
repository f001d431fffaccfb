import { Type, type Static } from "typebox";

/** Limit on a database's further logins. */
export const EXTRA_LOGINS_MAX = 16;

export const LoginName = Type.String({ pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,31}$" });

export const LoginRole = Type.Enum(["admin", "read-write", "read-only", "monitoring"]);
export type LoginRole = Static<typeof LoginRole>;

/** A password that the operator chooses. The limit lets all of a database's logins fit into one encrypted field. */
export const DatabasePassword = Type.String({
  minLength: 1,
  maxLength: 128,
  pattern: "^[ -~]*$",
  description: "Up to 128 printable ASCII characters.",
});
