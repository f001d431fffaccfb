import { randomBytes } from "node:crypto";

/** Returns a database password of 192 random bits, which needs no quoting in a URL. */
export function randomPassword(): string {
  return randomBytes(24).toString("base64url");
}
