import { createCipheriv, createDecipheriv, createSecretKey, type KeyObject } from "node:crypto";
import { pureJsCrypto } from "@libp2p/noise";
import { defaultCrypto } from "@libp2p/noise/crypto";
import { Uint8ArrayList } from "uint8arraylist";

const ALGORITHM = "chacha20-poly1305";
/** Bytes of the Poly1305 authentication tag that follows each encrypted message (RFC 8439 §2.8). */
const TAG_BYTES = 16;
const OPTIONS = { authTagLength: TAG_BYTES } as const;
/** Shorter messages are encrypted in JavaScript, which takes less time than setting up an OpenSSL cipher. */
const OPENSSL_BYTES_MIN = 1024;

const MESSAGE_BYTES_MAX = 65_535;
const scratch = Buffer.allocUnsafeSlow(MESSAGE_BYTES_MAX);

/**
 * Returns a Noise message in one piece, valid until the next call. V8 runs a full collection for every few dozen MB of
 * new buffers, which costs a byte stream more than its cipher.
 */
export function contiguous(message: Uint8Array | Uint8ArrayList): Uint8Array {
  if (message instanceof Uint8Array || message.byteLength < OPENSSL_BYTES_MIN) return message.subarray();
  let length = 0;
  for (const part of message) {
    scratch.set(part, length);
    length += part.length;
  }
  return scratch.subarray(0, length);
}

/** Imported cipher keys, cached by buffer identity. Safe because Noise replaces keys instead of mutating them. */
const keys = new WeakMap<Uint8Array, KeyObject>();

/**
 * Noise's default crypto, with less overhead per message; the wire format is unchanged. Keys are cached as `KeyObject`s
 * because Node takes longer to import raw key bytes than to encrypt.
 *
 * Noise would encrypt short messages with WebAssembly, which costs megabytes, so packaging/bundle.ts omits it.
 */
export const meshCrypto: typeof defaultCrypto = {
  ...defaultCrypto,

  chaCha20Poly1305Encrypt(plaintext, nonce, ad, key) {
    if (plaintext.byteLength < OPENSSL_BYTES_MIN)
      return pureJsCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, ad, key);
    const cipher = createCipheriv(ALGORITHM, keyObject(key), nonce, OPTIONS);
    if (ad.length > 0) cipher.setAAD(ad, { plaintextLength: plaintext.byteLength });
    const encrypted = cipher.update(contiguous(plaintext));
    cipher.final(); // A stream cipher's `final` produces no output.
    return new Uint8ArrayList(encrypted, cipher.getAuthTag());
  },

  /** Decrypts a message. Throws if it has been tampered with. */
  chaCha20Poly1305Decrypt(ciphertext, nonce, ad, key) {
    if (ciphertext.byteLength < OPENSSL_BYTES_MIN)
      return pureJsCrypto.chaCha20Poly1305Decrypt(ciphertext, nonce, ad, key);
    const encrypted = ciphertext.subarray();
    const end = encrypted.byteLength - TAG_BYTES;
    const decipher = createDecipheriv(ALGORITHM, keyObject(key), nonce, OPTIONS);
    if (ad.length > 0) decipher.setAAD(ad, { plaintextLength: end });
    decipher.setAuthTag(encrypted.subarray(end));
    const plaintext = decipher.update(encrypted.subarray(0, end));
    decipher.final();
    return plaintext;
  },
};

function keyObject(key: Uint8Array): KeyObject {
  let known = keys.get(key);
  if (known === undefined) {
    known = createSecretKey(key);
    keys.set(key, known);
  }
  return known;
}
