import { createHash, createHmac, randomBytes, timingSafeEqual } from "node:crypto";

import { KEY_BYTES } from "./scrypt-queue.ts";

// SCRAM keys (RFC 5802, section 3), derived from the salted password.

export function hmac(key: Uint8Array, text: string): Buffer {
  return createHmac("sha256", key).update(text).digest();
}

export function clientKeyOf(salted: Uint8Array): Buffer {
  return hmac(salted, "Client Key");
}

/** Derives the SCRAM StoredKey, which verifies a client but does not reveal the ClientKey. */
export function storedKeyOf(clientKey: Uint8Array): Buffer {
  return createHash("sha256").update(clientKey).digest();
}

/** Derives the SCRAM ServerKey, with which the server authenticates itself. */
export function serverKeyOf(salted: Uint8Array): Buffer {
  return hmac(salted, "Server Key");
}

/** Compares keys in constant time if their length is correct; the length is not secret. */
export function sameKey(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === KEY_BYTES && b.length === KEY_BYTES && timingSafeEqual(a, b);
}

export function fromBase64(text: string): Buffer {
  return Buffer.from(text, "base64");
}

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64");
}

/** Returns the bytewise XOR of two buffers, with the length of the second. */
export function xor(a: Uint8Array, b: Uint8Array): Buffer {
  return Buffer.from(b.map((byte, i) => byte ^ (a[i] ?? 0)));
}

const NONCE_BYTES = 24;

export function newNonce(): string {
  return toBase64(randomBytes(NONCE_BYTES));
}
