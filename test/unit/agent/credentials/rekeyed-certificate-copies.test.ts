import { X509Certificate } from "node:crypto";
import { rootCertificates } from "node:tls";

import { expect, test } from "vitest";

import { createSurrogateCertificates } from "#agent/credentials/rekeyed-certificate-copies.ts";

const surrogates = createSurrogateCertificates((certificate) => certificate);

test("the copies of public root CAs keep their fields, and are signed with their new keys", () => {
  const fieldsOf = (one: X509Certificate) => [
    one.serialNumber,
    one.subject,
    one.validFrom,
    one.validTo,
    one.ca,
  ];
  for (const original of rootCertificates.slice(0, 20).map((pem) => new X509Certificate(pem))) {
    const copy = new X509Certificate(surrogates.of(original));
    expect(fieldsOf(copy)).toEqual(fieldsOf(original));
    expect([copy.verify(copy.publicKey), copy.publicKey.equals(original.publicKey)]).toEqual([true, false]);
  }
});

test("refuses a certificate that the copy would change", () => {
  const { raw } = new X509Certificate(rootCertificates[0] ?? "");
  // The length of the signed part gets a leading zero, which OpenSSL tolerates.
  const padded = Buffer.concat([raw.subarray(0, 5), Buffer.of(0x83, 0), raw.subarray(6)]);
  padded.writeUInt16BE(raw.readUInt16BE(2) + 1, 2);
  const certificate = new X509Certificate(padded);
  expect(() => surrogates.of(certificate)).toThrow("not valid DER");
});
