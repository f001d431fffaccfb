import type { Logins } from "#agent/ports/database-logins.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";

/** A `Logins` stub for tests that do not encrypt database credentials. */
export const PLAINTEXT_LOGINS: Pick<Logins, "open" | "encrypt" | "status"> = {
  open: inClearText,
  encrypt: async (login) => ({ sealed: Buffer.from(login).toString("base64url") }),
  status: () => ({ encrypted: false, reason: null, unreadable: [] }),
};
