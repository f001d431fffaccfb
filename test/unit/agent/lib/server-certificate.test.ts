import { expect, test } from "vitest";

import { parseServerCertificate } from "#agent/lib/server-certificate.ts";
import { issueTestCertificate as issue } from "#test/support/certificates.ts";

const HOST = "shop.example.com";
const issuer = await issue({ name: "ca", ca: true });
const own = await issue({ name: "shop", hosts: ["*.example.com"], issuer });
const weak = await issue({ name: "weak", hosts: [HOST], keys: "rsa1024" });
const sha1 = await issue({ name: "sha1", hosts: [HOST], issuer, digest: "SHA-1" });

test("the chain and the key may come in either order, and other text is dropped", () => {
  const chain = own.certificate + issuer.certificate;
  const parsed = parseServerCertificate(`subject=shop\n${own.key}${chain}`.replaceAll("\n", "\r\n"), HOST);
  expect(parsed).toEqual(parseServerCertificate(chain + own.key, HOST));
  expect(parsed).toMatchObject({ pem: expect.stringContaining(chain) });
});

test.each([
  ["no valid certificate", own.key, HOST],
  ["no unencrypted private key", own.certificate, HOST],
  ["does not belong", issuer.certificate + own.certificate + own.key, HOST],
  ["not valid for example.org", own.certificate + own.key, "example.org"],
  ["at least 2048 bits", weak.certificate + weak.key, HOST],
  ["OpenSSL refuses it", own.certificate + weak.certificate + own.key, HOST],
  ["SHA-1", sha1.certificate + sha1.key, HOST],
])("a secret is refused: %s", (message, text, host) => {
  expect(parseServerCertificate(text, host)).toMatch(message);
});
