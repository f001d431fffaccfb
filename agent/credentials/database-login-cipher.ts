import { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes } from "node:crypto";

import type { LoginField } from "#shared/registry/records/database-node.ts";

// An encrypted login is the string `1.KEY.DATA`: format version, key ID, and base64url of the nonce (12 bytes), the
// AES-256-GCM ciphertext of the login as JSON, and the tag (16 bytes). The node and field are authenticated as
// associated data.
//
// The nonce is an HMAC-SHA-256 of the login under a separate key, as in SIV modes (RFC 5297, section 1.1; RFC 8452).
// Encryption is thus deterministic per node, so the registry detects unchanged logins and repeated requests without
// decrypting. No agent ever uses a nonce for two different plaintexts.

const FORMAT_VERSION = "1";
const CIPHER = "aes-256-gcm";
const SECRET_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const ID_CHARS = 16;

export interface LoginLocation {
  readonly node: string;
  readonly field: LoginField;
}

/** One of the keys with which a cluster encrypts the logins of its nodes. */
export class LoginKey {
  /** The encryption key's ID. Derived from the secret, so that no other key can pass under it. */
  readonly id: string;
  readonly secret: Buffer;
  /** Authenticates the datagrams of lease watchdogs, in base64. It cannot decrypt anything. */
  readonly datagramKey: string;
  readonly #cipherKey: Buffer;
  readonly #nonceKey: Buffer;

  constructor(secret: Uint8Array) {
    if (secret.length !== SECRET_BYTES) throw new Error(`a key has ${SECRET_BYTES} bytes`);
    this.secret = Buffer.from(secret);
    const derived = (purpose: string): Buffer =>
      Buffer.from(hkdfSync("sha256", secret, "", `muster logins ${purpose}`, SECRET_BYTES));
    this.id = derived("id").toString("base64url").slice(0, ID_CHARS);
    this.datagramKey = derived("datagrams").toString("base64");
    this.#cipherKey = derived("cipher");
    this.#nonceKey = derived("nonce");
  }

  static generate(): LoginKey {
    return new LoginKey(randomBytes(SECRET_BYTES));
  }

  encrypt(login: string, location: LoginLocation): string {
    const aad = associatedData(location);
    const text = JSON.stringify(login);
    const nonce = createHmac("sha256", this.#nonceKey)
      .update(`${aad}\n${text}`)
      .digest()
      .subarray(0, NONCE_BYTES);
    const cipher = createCipheriv(CIPHER, this.#cipherKey, nonce, { authTagLength: TAG_BYTES });
    cipher.setAAD(Buffer.from(aad));
    const encrypted = Buffer.concat([
      nonce,
      cipher.update(text, "utf8"),
      cipher.final(),
      cipher.getAuthTag(),
    ]);
    return `${FORMAT_VERSION}.${this.id}.${encrypted.toString("base64url")}`;
  }

  /** Decrypts a login. Null if it is corrupt or was encrypted with another key or for another location. */
  decrypt(encrypted: string, location: LoginLocation): string | null {
    const [version, id, data = ""] = encrypted.split(".");
    const bytes = Buffer.from(data, "base64url");
    if (version !== FORMAT_VERSION || id !== this.id || bytes.length < NONCE_BYTES + TAG_BYTES) return null;
    const decipher = createDecipheriv(CIPHER, this.#cipherKey, bytes.subarray(0, NONCE_BYTES), {
      authTagLength: TAG_BYTES,
    });
    decipher.setAAD(Buffer.from(associatedData(location)));
    decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
    try {
      const login = decipher.update(bytes.subarray(NONCE_BYTES, -TAG_BYTES));
      return JSON.parse(Buffer.concat([login, decipher.final()]).toString("utf8")) as string;
    } catch {
      return null;
    }
  }
}

export function keyIdOf(encrypted: string): string {
  return encrypted.split(".", 2)[1] ?? "";
}

/** Returns the AES-GCM associated data. It never contains a line break, because JSON escapes them. */
function associatedData({ node, field }: LoginLocation): string {
  return JSON.stringify([FORMAT_VERSION, node, field]);
}
