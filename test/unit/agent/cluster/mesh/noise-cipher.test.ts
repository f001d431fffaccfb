import { randomBytes } from "node:crypto";
import { pureJsCrypto } from "@libp2p/noise";
import { Uint8ArrayList } from "uint8arraylist";
import { describe, expect, test } from "vitest";

import { meshCrypto } from "#agent/cluster/mesh/noise-cipher.ts";

const NONCE = randomBytes(12);
const KEY = randomBytes(32);

describe.each([0, 1, 1007, 1008, 1023, 1024, 65_519])("a message of %i bytes", (size) => {
  const text = randomBytes(size);

  test.each(["", "said with it"])(
    "is encrypted as by the pure JS implementation (additional data: '%s')",
    (more) => {
      const ad = Buffer.from(more);
      const encrypted = meshCrypto.chaCha20Poly1305Encrypt(text, NONCE, ad, KEY).subarray();
      const expected = pureJsCrypto.chaCha20Poly1305Encrypt(text, NONCE, ad, KEY).subarray();
      expect(Buffer.compare(encrypted, expected)).toBe(0);
      const decrypted = meshCrypto.chaCha20Poly1305Decrypt(expected, NONCE, ad, KEY).subarray();
      expect(Buffer.compare(decrypted, text)).toBe(0);
    },
  );

  test("can be encrypted and decrypted from chunks", () => {
    const chunks = new Uint8ArrayList(text.subarray(0, size >> 1), text.subarray(size >> 1));
    const encrypted = meshCrypto.chaCha20Poly1305Encrypt(chunks, NONCE, new Uint8Array(), KEY).subarray();
    const cut = new Uint8ArrayList(encrypted.subarray(0, 3), encrypted.subarray(3));
    const decrypted = meshCrypto.chaCha20Poly1305Decrypt(cut, NONCE, new Uint8Array(), KEY).subarray();
    expect(Buffer.compare(decrypted, text)).toBe(0);
  });

  test("fails to decrypt with a flipped bit or the wrong key, nonce or additional data", () => {
    const nothing = new Uint8Array();
    const encrypted = meshCrypto.chaCha20Poly1305Encrypt(text, NONCE, nothing, KEY).subarray();
    const changed = Uint8Array.from(encrypted);
    changed[size >> 1] = (changed[size >> 1] ?? 0) ^ 1;
    const tag = Uint8Array.from(encrypted);
    tag[encrypted.length - 1] = (tag[encrypted.length - 1] ?? 0) ^ 0x80;
    const invalidInputs: readonly (readonly [Uint8Array, Uint8Array, Uint8Array, Uint8Array])[] = [
      [changed, NONCE, nothing, KEY],
      [tag, NONCE, nothing, KEY],
      [encrypted, randomBytes(12), nothing, KEY],
      [encrypted, NONCE, Buffer.from("more"), KEY],
      [encrypted, NONCE, nothing, randomBytes(32)],
    ];
    for (const wrong of invalidInputs) {
      expect(() => meshCrypto.chaCha20Poly1305Decrypt(...wrong)).toThrow();
    }
  });
});
