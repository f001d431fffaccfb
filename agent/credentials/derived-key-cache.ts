import { createHmac, createSecretKey, randomBytes } from "node:crypto";

import type { PasswordVerifier } from "#shared/registry/records/user.ts";

/** Few password hashes are cached: creating a user or joining a cluster is rare, and one login follows each. */
const ENTRIES_MAX = 8;

/** The scrypt inputs other than the password. The salt is base64. */
type ScryptParams = Pick<PasswordVerifier, "salt" | "n" | "r" | "p">;

/**
 * Caches the SCRAM stored keys of passwords just set or verified on this agent. A client that creates or joins a
 * cluster or adds a user logs in with the same password next, and so skips a second hash.
 *
 * The registry already holds the stored keys. Passwords are held only as MACs under a random key private to this
 * object. Each entry serves one login.
 */
export class DerivedKeyCache {
  readonly #macKey = createSecretKey(randomBytes(32));
  readonly #storedKeys = new Map<string, Uint8Array>();

  /** Caches a password's stored key. Only for correct ones, so that timing reveals nothing about wrong ones. */
  remember(password: string, params: ScryptParams, storedKey: Uint8Array): void {
    this.#storedKeys.set(this.#keyOf(password, params), storedKey);
    if (this.#storedKeys.size <= ENTRIES_MAX) return;
    for (const oldest of this.#storedKeys.keys()) {
      this.#storedKeys.delete(oldest);
      return;
    }
  }

  take(password: string, params: ScryptParams): Uint8Array | undefined {
    const key = this.#keyOf(password, params);
    const storedKey = this.#storedKeys.get(key);
    this.#storedKeys.delete(key);
    return storedKey;
  }

  #keyOf(password: string, { salt, n, r, p }: ScryptParams): string {
    return createHmac("sha256", this.#macKey)
      .update(JSON.stringify([password.normalize("NFC"), salt, n, r, p]))
      .digest("base64");
  }
}
