import { isUtf8 } from "node:buffer";

import type { Credentials } from "#agent/ports/credentials.ts";
import { PASSWORD_CHARS_MAX } from "#shared/lib/limits.ts";
import { USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";

const BASIC = /^basic +([a-z0-9+/_-]+={0,2}) *$/i;

/**
 * Parses a Basic Authorization header (RFC 7617). Invalid UTF-8 is read as ISO 8859-1, which older clients send.
 * Returns null for any other header, or if the name or password is too long.
 */
export function parseBasic(header: string): Credentials | null {
  const encoded = BASIC.exec(header)?.[1];
  if (encoded === undefined) return null;
  const bytes = Buffer.from(encoded, "base64");
  const text = bytes.toString(isUtf8(bytes) ? "utf8" : "latin1");
  const colon = text.indexOf(":");
  if (colon < 1) return null;
  const credentials = { username: text.slice(0, colon), password: text.slice(colon + 1) };
  if (credentials.username.length > USER_NAME_CHARS_MAX) return null;
  if (credentials.password.length > PASSWORD_CHARS_MAX) return null;
  return credentials;
}
