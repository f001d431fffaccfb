import { createHash, randomBytes } from "node:crypto";

import type { Passwords } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { PASSWORD_HASHES_WAITING_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";

/** A `Passwords` fake that verifies instantly and counts the checks. `hold` blocks them until `release`. */
export class FakePasswords implements Passwords {
  /** Number of password checks, each of which would have computed a hash. */
  hashes = 0;
  /** Number of password checks for users that do not exist. */
  dummies = 0;
  /** The caller whose queue quota the last password check used. */
  lastCaller = "";
  /** Slots for one running password check and the queued ones. */
  readonly #slots = new FairShareLimiter(1 + PASSWORD_HASHES_WAITING_MAX);
  #held: PromiseWithResolvers<void> | null = null;

  hold(): void {
    this.#held = Promise.withResolvers();
  }

  release(): void {
    this.#held?.resolve();
    this.#held = null;
  }

  verifier(password: string): PasswordVerifier {
    const salt = randomBytes(8).toString("base64");
    const stored_key = keyOf(password, salt);
    return { kdf: "scrypt", n: 1024, r: 8, p: 1, salt, stored_key, server_key: stored_key };
  }

  async derive(password: string): Promise<PasswordVerifier> {
    return this.verifier(password);
  }

  async verify(password: string, verifier: PasswordVerifier | null, caller = ""): Promise<boolean> {
    const release = this.#slots.take(caller);
    if (release === null) throw new AppError("overloaded", { what: "the checking of passwords" });
    this.hashes += 1;
    this.lastCaller = caller;
    if (verifier === null) this.dummies += 1;
    await this.#held?.promise;
    release();
    return verifier !== null && keyOf(password, verifier.salt) === verifier.stored_key;
  }
}

function keyOf(password: string, salt: string): string {
  return createHash("sha256").update(salt).update(password.normalize("NFC")).digest("base64");
}
