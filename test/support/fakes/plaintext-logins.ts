import type { Logins } from "#agent/ports/database-logins.ts";
import { inClearText } from "#shared/registry/queries/database-login-encryption.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { valueCipher } from "#agent/credentials/value-cipher.ts";

const KEY = new LoginKey(Buffer.alloc(32, 1));
export const TEST_CIPHER = valueCipher({
  active: () => KEY,
  byId: (id) => (id === KEY.id ? KEY : undefined),
});

/** A `Logins` stub for tests that do not encrypt database credentials. It does encrypt workloads' values. */
export const PLAINTEXT_LOGINS: Pick<Logins, "open" | "encrypt" | "status" | "cipher" | "awaitKey"> = {
  open: inClearText,
  cipher: TEST_CIPHER,
  awaitKey: async () => undefined,
  encrypt: async (login) => ({ sealed: Buffer.from(login).toString("base64url") }),
  status: () => ({ encrypted: false, reason: null, unreadable: [] }),
};
