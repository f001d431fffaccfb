import { Type, type Static } from "typebox";

import { Id, Timestamp } from "./shared-field-schemas.ts";

export const Secret = Type.Object({
  name: Id,
  /** The value in base64, encrypted like a database login for the context `secretContext(name)`. */
  ciphertext: Id,
  by: Id,
  changedAt: Timestamp,
});
export type Secret = Readonly<Static<typeof Secret>>;

/** Binds a ciphertext to its secret's name, so that it cannot be delivered under another one. */
export const secretContext = (name: string): string => `secret ${name}`;
