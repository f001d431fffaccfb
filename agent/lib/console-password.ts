import { createHmac } from "node:crypto";

/**
 * Derives the password of a database's console login, so that opening a session writes nothing, as a full disk may
 * require. The application cannot compute it, and a rotation of the application's password replaces it too.
 */
export function consolePasswordOf(applicationPassword: string, replicationPassword: string): string {
  return createHmac("sha256", replicationPassword)
    .update(`console:${applicationPassword}`)
    .digest("base64url");
}
