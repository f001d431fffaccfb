import { expect, test } from "vitest";

import { fromBase64, hmac, storedKeyOf, toBase64 } from "#agent/credentials/scram-keys.ts";
import { RandomTokenSecrets } from "#agent/credentials/token-secrets.ts";

const tokens = new RandomTokenSecrets();
const BINDING = ["muster join", "joiner", "sponsor", "cluster", "hello", "challenge"];

test("a secret has 256 random bits, and the stored keys yield neither it nor a proof", () => {
  const [one, two] = [tokens.generate(), tokens.generate()];
  expect(Buffer.from(one.secret, "base64url")).toHaveLength(32);
  expect(one.secret).not.toBe(two.secret);
  expect(one.id).not.toBe(two.id);
  expect(JSON.stringify(one.keys)).not.toContain(one.secret);
  // RFC 5802, section 3: the client key cannot be derived from the stored key alone.
  const forged = toBase64(hmac(fromBase64(one.keys.stored_key), JSON.stringify(BINDING)));
  expect(tokens.check(one.keys, forged, BINDING)).toBeNull();
});

test("token ids never start with a dash", () => {
  const ids = Array.from({ length: 2000 }, () => tokens.generate().id);
  expect(ids.filter((id) => !/^\w[\w-]{11}$/.test(id))).toEqual([]);
});

test("the secret authenticates both sides", () => {
  const { secret, keys } = tokens.generate();
  const { proof, confirmedBy } = tokens.prove(secret, BINDING);
  const signature = tokens.check(keys, proof, BINDING);
  expect(confirmedBy(signature ?? "")).toBe(true);
  expect(confirmedBy(toBase64(storedKeyOf(fromBase64(keys.server_key))))).toBe(false);
  expect(confirmedBy("")).toBe(false);
});

test("rejects a wrong secret, an unknown token and malformed proofs", () => {
  const { keys } = tokens.generate();
  const { proof } = tokens.prove(tokens.generate().secret, BINDING);
  expect(tokens.check(keys, proof, BINDING)).toBeNull();
  expect(tokens.check(null, proof, BINDING)).toBeNull();
  for (const nonsense of ["", "AAAA", "A".repeat(44), "not base64 at all"]) {
    expect(tokens.check(keys, nonsense, BINDING)).toBeNull();
    expect(tokens.check(null, nonsense, BINDING)).toBeNull();
  }
});

test.each(BINDING.map((_, i) => i))("changing binding item %i invalidates the proof", (at) => {
  const { secret, keys } = tokens.generate();
  const other = BINDING.with(at, "other");
  const { proof, confirmedBy } = tokens.prove(secret, BINDING);
  expect(tokens.check(keys, proof, other)).toBeNull();
  const signature = tokens.check(keys, tokens.prove(secret, other).proof, other);
  expect(confirmedBy(signature ?? "")).toBe(false);
});
