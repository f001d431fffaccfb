import {
  clientKeyOf,
  fromBase64,
  hmac,
  newNonce,
  sameKey,
  serverKeyOf,
  storedKeyOf,
  toBase64,
  xor,
} from "./scram-keys.ts";
import { KEY_BYTES, type ScryptCost, type ScryptQueue } from "./scrypt-queue.ts";
import type {
  Credentials,
  Scram,
  ScramBinding,
  ScramChallenge,
  ScramClient,
  ScramFirst,
  ScramProof,
  ScramServer,
} from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { PasswordVerifier } from "#shared/registry/records/user.ts";

/** Domain separation label, so that signatures made for another protocol do not verify. */
const LABEL = "muster SCRAM-SHA-256 with scrypt, 1";
const SALT_BYTES = 16;
/** Minimum scrypt N a client accepts, so a rogue server cannot get a proof that is cheap to crack. */
export const SCRYPT_N_MIN = 1 << 14;
const R_MIN = 8;
/** Maximum scrypt cost a client accepts (128·N·r·p bytes), so a rogue server cannot exhaust it. */
const COST_BYTES_MAX = 256 * 1024 * 1024;

/** Clamps scrypt's N to the range that joining hosts accept (with r = 8, p = 1). */
export function clampScryptN(n: number): number {
  return Math.min(Math.max(n, SCRYPT_N_MIN), COST_BYTES_MAX / (128 * R_MIN));
}

/**
 * SCRAM-SHA-256 (RFC 5802, RFC 7677) with two changes: scrypt replaces PBKDF2, and values that both sides determine
 * independently (`ScramBinding`) replace channel binding. The signed message is JSON with sorted keys.
 */
export class ScramSha256 implements Scram {
  readonly #kdf: ScryptQueue;
  readonly #nMin: number;

  constructor(deps: { readonly kdf: ScryptQueue }, options: { readonly nMin?: number } = {}) {
    this.#kdf = deps.kdf;
    this.#nMin = options.nMin ?? SCRYPT_N_MIN;
  }

  client({ username, password }: Credentials): ScramClient {
    const first: ScramFirst = { username, nonce: newNonce() };
    return { first, prove: (challenge, binding) => this.#prove(password, first, challenge, binding) };
  }

  server(first: ScramFirst, user: PasswordVerifier | null, reference: PasswordVerifier): ScramServer {
    const verifier = user ?? decoy(first.username, reference);
    const { salt, n, r, p } = verifier;
    const challenge: ScramChallenge = { nonce: newNonce(), salt, n, r, p };
    const check = (proof: string, binding: ScramBinding): string | null => {
      const signed = authMessage(first, challenge, binding);
      const storedKey = fromBase64(verifier.stored_key);
      const given = fromBase64(proof);
      // Do the same work for an unknown user or a proof of the wrong length, to avoid a timing leak.
      const clientKey = xor(given, hmac(storedKey, signed));
      const signature = toBase64(hmac(fromBase64(verifier.server_key), signed));
      const isCorrect = sameKey(storedKeyOf(clientKey), storedKey) && given.length === KEY_BYTES;
      return isCorrect && user !== null ? signature : null;
    };
    return { challenge, check };
  }

  async #prove(
    password: string,
    first: ScramFirst,
    challenge: ScramChallenge,
    binding: ScramBinding,
  ): Promise<ScramProof> {
    const { salt, n, r, p } = challenge;
    this.#validateCost({ n, r, p });
    const salted = await this.#kdf.derive(password, fromBase64(salt), { n, r, p });
    const signed = authMessage(first, challenge, binding);
    const clientKey = clientKeyOf(salted);
    const storedKey = storedKeyOf(clientKey);
    const proof = xor(clientKey, hmac(storedKey, signed));
    const expected = hmac(serverKeyOf(salted), signed);
    const confirmedBy = (serverSignature: string): boolean => {
      const confirmed = sameKey(fromBase64(serverSignature), expected);
      if (confirmed) this.#kdf.recent.remember(password, challenge, storedKey);
      return confirmed;
    };
    return { proof: toBase64(proof), confirmedBy };
  }

  #validateCost({ n, r, p }: ScryptCost): void {
    const arePositiveIntegers = [n, r, p].every((value) => Number.isSafeInteger(value) && value > 0);
    const isValid =
      arePositiveIntegers && Number.isInteger(Math.log2(n)) && 128 * n * r * p <= COST_BYTES_MAX;
    if (isValid && n >= this.#nMin && r >= R_MIN) return;
    const text = `the peer requested a password hash cost outside the allowed range (scrypt N=${n}, r=${r}, p=${p})`;
    throw new AppError("access_denied", {}, text);
  }
}

/**
 * Returns a fake verifier for an unknown user. The salt derives from the name and a cluster secret, so it is stable
 * across requests and agents, like a real user's (RFC 5802, section 9).
 */
function decoy(username: string, reference: PasswordVerifier): PasswordVerifier {
  const secret = fromBase64(reference.server_key);
  const salt = hmac(secret, `${LABEL}: salt of ${username}`).subarray(0, SALT_BYTES);
  const keys = toBase64(hmac(secret, `${LABEL}: keys of ${username}`));
  return { ...reference, salt: toBase64(salt), stored_key: keys, server_key: keys };
}

function authMessage(first: ScramFirst, challenge: ScramChallenge, binding: ScramBinding): string {
  const { nonce, salt, n, r, p } = challenge;
  return canonicalJson([LABEL, first.username, first.nonce, nonce, salt, n, r, p, binding]);
}
