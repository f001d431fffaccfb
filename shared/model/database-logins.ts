import { Type, type Static } from "typebox";

export const LoginRole = Type.Enum(["admin", "read-write", "read-only", "monitoring"]);
export type LoginRole = Static<typeof LoginRole>;

/** A password that the operator chooses. The limit lets all of a database's logins fit into one encrypted field. */
export const DatabasePassword = Type.String({
  minLength: 1,
  maxLength: 128,
  pattern: "^[ -~]*$",
  description: "Up to 128 printable ASCII characters.",
});
