import { randomBytes } from "node:crypto";

import {
  clientKeyOf,
  fromBase64,
  hmac,
  sameKey,
  serverKeyOf,
  storedKeyOf,
  toBase64,
  xor,
} from "./scram-keys.ts";
import { KEY_BYTES } from "./scrypt-queue.ts";
import type { GeneratedToken, ScramBinding, ScramProof, TokenSecrets } from "#agent/ports/credentials.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import type { TokenKeys } from "#shared/registry/records/join-token.ts";

/** Domain separation label, so that signatures made for another protocol do not verify. */
const LABEL = "muster join token, HMAC-SHA-256, 1";
/** Random bytes in a token ID: enough to avoid collisions over a cluster's lifetime. */
const ID_BYTES = 9;
const SECRET_BYTES = 32;

/** Dummy keys, checked for unknown join tokens so that the response takes equally long. They match no secret. */
const DUMMY_KEYS: TokenKeys = { stored_key: "", server_key: "" };

/** Generates token secrets, and creates and verifies proofs of possession. */
export class RandomTokenSecrets implements TokenSecrets {
  generate(): GeneratedToken {
    const secret = randomBytes(SECRET_BYTES);
    return {
      id: randomId(),
      secret: secret.toString("base64url"),
      keys: {
        stored_key: toBase64(storedKeyOf(clientKeyOf(secret))),
        server_key: toBase64(serverKeyOf(secret)),
      },
    };
  }

  matches(secret: string, { stored_key }: TokenKeys): boolean {
    const own = storedKeyOf(clientKeyOf(Buffer.from(secret, "base64url")));
    return sameKey(own, fromBase64(stored_key));
  }

  prove(secret: string, binding: ScramBinding): ScramProof {
    const key = Buffer.from(secret, "base64url");
    const signed = signedPayload(binding);
    const clientKey = clientKeyOf(key);
    const proof = xor(clientKey, hmac(storedKeyOf(clientKey), signed));
    const expected = hmac(serverKeyOf(key), signed);
    return {
      proof: toBase64(proof),
      confirmedBy: (signature) => sameKey(fromBase64(signature), expected),
    };
  }

  check(keys: TokenKeys | null, proof: string, binding: ScramBinding): string | null {
    const { stored_key, server_key } = keys ?? DUMMY_KEYS;
    const signed = signedPayload(binding);
    const storedKey = fromBase64(stored_key);
    const given = fromBase64(proof);
    const clientKey = xor(given, hmac(storedKey, signed));
    const signature = toBase64(hmac(fromBase64(server_key), signed));
    const isCorrect = sameKey(storedKeyOf(clientKey), storedKey) && given.length === KEY_BYTES;
    return isCorrect && keys !== null ? signature : null;
  }
}

/** Generates a token ID without a leading dash, which `muster token revoke ID` would parse as a flag. */
function randomId(): string {
  return randomBytes(ID_BYTES).toString("base64url").replace(/^-/, "_");
}

function signedPayload(binding: ScramBinding): string {
  return canonicalJson([LABEL, binding]);
}
