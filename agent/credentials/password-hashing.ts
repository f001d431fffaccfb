import { randomBytes } from "node:crypto";

import { clientKeyOf, fromBase64, sameKey, serverKeyOf, storedKeyOf, toBase64 } from "./scram-keys.ts";
import type { ScryptCost, ScryptQueue } from "./scrypt-queue.ts";
import type { Passwords } from "#agent/ports/credentials.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";

/**
 * scrypt cost of new password verifiers: about 70 ms and 32 MiB on a 2020 core, twice RFC 7914's minimum for
 * interactive logins. Each verifier stores its own cost, so this can change at any time.
 */
const DEFAULT_COST: ScryptCost = { n: 1 << 15, r: 8, p: 1 };
/** Salt length: the minimum of NIST SP 800-132. RFC 7677 specifies none. */
const SALT_BYTES = 16;

/** Creates and checks scrypt password verifiers in a SCRAM-compatible format. */
export class ScryptPasswords implements Passwords {
  readonly #kdf: ScryptQueue;
  readonly #cost: ScryptCost;
  /** Dummy verifier, checked for unknown users so that the response takes equally long. Matches no password. */
  readonly #dummyVerifier: PasswordVerifier;

  constructor(deps: { readonly kdf: ScryptQueue }, options: { readonly n?: number } = {}) {
    this.#kdf = deps.kdf;
    this.#cost = { ...DEFAULT_COST, n: options.n ?? DEFAULT_COST.n };
    const zero = toBase64(new Uint8Array(SALT_BYTES));
    this.#dummyVerifier = { kdf: "scrypt", ...this.#cost, salt: zero, stored_key: "", server_key: "" };
  }

  async derive(password: string, caller?: string): Promise<PasswordVerifier> {
    const salt = randomBytes(SALT_BYTES);
    const salted = await this.#kdf.derive(password, salt, this.#cost, caller);
    const storedKey = storedKeyOf(clientKeyOf(salted));
    const params = { ...this.#cost, salt: toBase64(salt) };
    this.#kdf.recent.remember(password, params, storedKey);
    return {
      kdf: "scrypt",
      ...params,
      stored_key: toBase64(storedKey),
      server_key: toBase64(serverKeyOf(salted)),
    };
  }

  async verify(password: string, verifier: PasswordVerifier | null, caller?: string): Promise<boolean> {
    const params = verifier ?? this.#dummyVerifier;
    const storedKey =
      this.#kdf.recent.take(password, params) ?? (await this.#derive(password, params, caller));
    return sameKey(storedKey, fromBase64(params.stored_key)) && verifier !== null;
  }

  async #derive(password: string, { salt, n, r, p }: PasswordVerifier, caller?: string): Promise<Buffer> {
    const salted = await this.#kdf.derive(password, fromBase64(salt), { n, r, p }, caller);
    return storedKeyOf(clientKeyOf(salted));
  }
}
