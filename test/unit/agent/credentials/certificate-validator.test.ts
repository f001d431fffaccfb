import { describe, expect, test } from "vitest";

import { X509Certificates } from "#agent/credentials/certificate-validator.ts";
import { issueTestCertificate, type IssuedCertificate } from "#test/support/certificates.ts";

const certificates = new X509Certificates();
const BINDING = ["muster join", "joiner", "sponsor"];

const root = await issueTestCertificate({ name: "root", ca: true, from: -10, to: 10 });
const intermediate = await issueTestCertificate({ name: "between", ca: true, issuer: root, from: -5, to: 5 });
const admin = await issueTestCertificate({ name: "admin@example.com", issuer: intermediate });

const holderOf = (one: IssuedCertificate, more: readonly IssuedCertificate[] = []) =>
  certificates.holder({
    certificate: [one, ...more].map(({ certificate }) => certificate).join("some text\n"),
    key: one.key,
  });

/** Verifies a certificate and its intermediates against the trusted CAs and returns its common name. */
function verifyChain(
  one: IssuedCertificate,
  more: readonly IssuedCertificate[] = [],
  trusted: readonly IssuedCertificate[] = [root],
  binding: readonly string[] = BINDING,
): Promise<string> {
  const { chain, sign } = holderOf(one, more);
  const trustedCa = trusted.map(({ certificate }) => certificate).join("");
  return certificates.holderOf({ chain, signature: sign(BINDING), binding, trustedCa });
}

const denied = (message: RegExp) =>
  expect.objectContaining({ kind: "access_denied", message: expect.stringMatching(message) });

describe("accepts a chain to a trusted CA", () => {
  test("through an intermediate", () =>
    expect(verifyChain(admin, [intermediate])).resolves.toBe("admin@example.com"));
  test("directly", () => expect(verifyChain(admin, [], [intermediate])).resolves.toBe("admin@example.com"));
  test("with unrelated certificates included", async () => {
    const other = await issueTestCertificate({ name: "other", ca: true });
    await expect(verifyChain(admin, [other, intermediate], [other, root])).resolves.toBe("admin@example.com");
  });
  test("with RSA leaf and CA keys", async () => {
    const rsaRoot = await issueTestCertificate({ name: "rsa root", ca: true, keys: "rsa" });
    const rsa = await issueTestCertificate({ name: "admin", issuer: rsaRoot, keys: "rsa" });
    await expect(verifyChain(rsa, [], [rsaRoot])).resolves.toBe("admin");
  });
  test("with `clientAuth` key usage", async () => {
    const client = await issueTestCertificate({ name: "admin", issuer: root, uses: ["clientAuth"] });
    await expect(verifyChain(client)).resolves.toBe("admin");
  });
});

describe("enforces CA constraints as OpenSSL does", () => {
  test("path length", async () => {
    const last = await issueTestCertificate({ name: "last", ca: true, issuer: root, pathLength: 0 });
    const below = await issueTestCertificate({ name: "below", ca: true, issuer: last });
    await expect(
      verifyChain(await issueTestCertificate({ name: "admin", issuer: last }), [last]),
    ).resolves.toBe("admin");
    await expect(
      verifyChain(await issueTestCertificate({ name: "admin", issuer: below }), [below, last]),
    ).rejects.toThrow(denied(/pathlen/));
  });

  test("name constraints", async () => {
    const team = await issueTestCertificate({ name: "team", ca: true, issuer: root, permits: "O=team" });
    const member = await issueTestCertificate({ name: "x", subject: "O=team, CN=admin", issuer: team });
    await expect(verifyChain(member, [team])).resolves.toBe("admin");
    await expect(
      verifyChain(await issueTestCertificate({ name: "admin", issuer: team }), [team]),
    ).rejects.toThrow(denied(/name constraint/));
  });

  test("extended key usage", async () => {
    const servers = await issueTestCertificate({
      name: "servers",
      ca: true,
      issuer: root,
      uses: ["serverAuth"],
    });
    await expect(
      verifyChain(await issueTestCertificate({ name: "admin", issuer: servers }), [servers]),
    ).rejects.toThrow(denied(/not valid for client authentication/));
  });

  test("path length of the trust anchor itself", async () => {
    const last = await issueTestCertificate({ name: "last", ca: true, issuer: root, pathLength: 0 });
    const below = await issueTestCertificate({ name: "below", ca: true, issuer: last });
    await expect(
      verifyChain(await issueTestCertificate({ name: "admin", issuer: below }), [below], [last]),
    ).rejects.toThrow(denied(/pathlen/));
  });
});

describe("denies access for", () => {
  test.each<[string, () => Promise<string>, RegExp]>([
    ["a chain with a gap", () => verifyChain(admin), /not issued by a CA that the cluster trusts/],
    [
      "another CA with the same name",
      async () => {
        const impostor = await issueTestCertificate({ name: "root", ca: true });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: impostor }));
      },
      /not issued by a CA/,
    ],
    [
      "a self-signed certificate",
      async () => verifyChain(await issueTestCertificate({ name: "admin" })),
      /not issued by a CA/,
    ],
    [
      "a non-CA issuer",
      async () => {
        const user = await issueTestCertificate({ name: "user", issuer: root });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: user }), [user]);
      },
      /not issued by a CA/,
    ],
    [
      "a non-CA issuer with a signing key",
      async () => {
        const user = await issueTestCertificate({ name: "user", issuer: root, signs: true });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: user }), [user]);
      },
      /issuer is not a CA|a CA in its chain, is not valid for client authentication/,
    ],
    [
      "a trusted non-CA certificate",
      async () => {
        const user = await issueTestCertificate({ name: "user" });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: user }), [], [user]);
      },
      /not issued by a CA/,
    ],
    [
      "an expired certificate",
      async () => verifyChain(await issueTestCertificate({ name: "admin", issuer: root, from: -2, to: -1 })),
      /is valid from .* only/,
    ],
    [
      "a not yet valid certificate",
      async () => verifyChain(await issueTestCertificate({ name: "admin", issuer: root, from: 1, to: 2 })),
      /is valid from .* only/,
    ],
    [
      "an expired intermediate CA",
      async () => {
        const expired = await issueTestCertificate({
          name: "ended",
          ca: true,
          issuer: root,
          from: -3,
          to: -2,
        });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: expired }), [expired]);
      },
      /has expired/,
    ],
    [
      "an expired CA",
      async () => {
        const expired = await issueTestCertificate({ name: "ended", ca: true, from: -3, to: -2 });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: expired }), [], [expired]);
      },
      /a CA in the certificate chain has expired/,
    ],
    [
      "a server's certificate",
      async () =>
        verifyChain(await issueTestCertificate({ name: "admin", issuer: root, uses: ["serverAuth"] })),
      /not valid for client authentication/,
    ],
    [
      "two common names",
      async () =>
        verifyChain(await issueTestCertificate({ name: "x", subject: "CN=admin, CN=other", issuer: root })),
      /must have exactly one common name/,
    ],
    [
      "no common name",
      async () => verifyChain(await issueTestCertificate({ name: "x", subject: "O=admin", issuer: root })),
      /must have exactly one common name/,
    ],
    [
      "a signature for another handshake",
      () => verifyChain(admin, [intermediate], [root], ["muster join", "joiner", "other"]),
      /does not have the private key/,
    ],
    [
      "a SHA-1 signature",
      async () => verifyChain(await issueTestCertificate({ name: "admin", issuer: root, digest: "SHA-1" })),
      /insecure digest/,
    ],
    [
      "a CA with a weak key",
      async () => {
        const weak = await issueTestCertificate({ name: "weak", ca: true, keys: "rsa1024" });
        return verifyChain(await issueTestCertificate({ name: "admin", issuer: weak }), [], [weak]);
      },
      /not issued by a CA/,
    ],
    ["no trusted CA", () => verifyChain(admin, [intermediate], []), /not issued by a CA/],
  ])("%s", async (_what, attempt, message) => {
    await expect(Promise.resolve().then(attempt)).rejects.toThrow(denied(message));
  });

  test("a certificate presented without its private key", async () => {
    const { sign } = holderOf(admin);
    const other = certificates.holder({ certificate: root.certificate, key: root.key });
    await expect(
      certificates.holderOf({
        chain: other.chain,
        signature: sign(BINDING),
        binding: BINDING,
        trustedCa: root.certificate,
      }),
    ).rejects.toThrow(denied(/does not have the private key/));
  });

  test.each(["", "nonsense", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"])(
    "the unparsable certificate %j",
    async (chain) => {
      const presented = { chain, signature: "", binding: BINDING, trustedCa: root.certificate };
      await expect(certificates.holderOf(presented)).rejects.toThrow(denied(/cannot be read/));
    },
  );

  test("a chain that is too long", async () => {
    const chain = admin.certificate.repeat(6);
    const presented = { chain, signature: "", binding: BINDING, trustedCa: root.certificate };
    await expect(certificates.holderOf(presented)).rejects.toThrow(denied(/cannot be read/));
  });
});

describe("rejects invalid joiner credentials", () => {
  const unusable = (field: string) =>
    expect.objectContaining({ kind: "config_error", facts: expect.objectContaining({ field }) });

  test.each([
    ["no certificate", "", admin.key, "credentials.client_cert"],
    ["a key for a certificate", admin.key, admin.key, "credentials.client_cert"],
    ["no key", admin.certificate, "", "credentials.client_key"],
    ["a mismatched key", admin.certificate, root.key, "credentials.client_key"],
    ["a certificate for a key", admin.certificate, admin.certificate, "credentials.client_key"],
  ])("%s", (_what, certificate, key, field) => {
    expect(() => certificates.holder({ certificate, key })).toThrow(unusable(field));
  });

  test("a weak key", async () => {
    const weak = await issueTestCertificate({ name: "admin", issuer: root, keys: "rsa1024" });
    expect(() => holderOf(weak)).toThrow(unusable("credentials.client_key"));
  });

  test("an unparsable trusted CA", () => {
    expect(() => certificates.requireAuthorities("nonsense")).toThrow(unusable("credentials.trusted_ca"));
    expect(() => certificates.requireAuthorities(root.certificate)).not.toThrow();
  });
});

test("never sends a private key bundled in the certificate file", () => {
  const holder = certificates.holder({ certificate: admin.key + admin.certificate, key: admin.key });
  expect(holder.chain).not.toContain("PRIVATE KEY");
});
