import { hash } from "node:crypto";

import { expect, test } from "vitest";

import { deriveTlsIdentity } from "#agent/instances/transfer/tls-identity.ts";

// One host prepares a transfer and another sends it, and they may run different versions. The digests are from 0.6.0.
test.each([
  [1.7e12, 1.8e12, "0bfdb5ecc4994db5c0465006be2386d0a209e98da5f812d3c4b8b8e9511f4499"],
  [0, 4e12, "5cb22c60422d13a4401b2ab58c43bfafc59557e5f2d6f1786cb7ba66aebf3baf"],
])("the identity valid from %i to %i has the same bytes in every version", (from, until, digest) => {
  const validity = { from: new Date(from), until: new Date(until) };
  const { key, cert } = deriveTlsIdentity("a shared secret", "x509-1700000000-0123456789abcdef", validity);
  expect(hash("sha256", key + cert)).toBe(digest);
});
