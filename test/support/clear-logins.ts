import type { Logins } from "#agent/ports/logins.ts";
import { inClearText } from "#shared/registry/queries/logins.ts";

/** A `Logins` stub for tests that do not encrypt database credentials. */
export const CLEAR_LOGINS: Pick<Logins, "open" | "seal" | "status"> = {
  open: inClearText,
  seal: async (login) => ({ sealed: Buffer.from(login).toString("base64url") }),
  status: () => ({ encrypted: false, reason: null, unreadable: [] }),
};
