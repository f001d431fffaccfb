import { generateKeyPairSync, sign, type KeyObject, type X509Certificate } from "node:crypto";

/** PEM certificates identical to the originals except that they use locally generated keys. */
export interface SurrogateCertificates {
  readonly of: (certificate: X509Certificate) => string;
  /** Returns the surrogate certificate's private key in PEM. */
  readonly keyOf: (certificate: X509Certificate) => string;
}

/** AlgorithmIdentifier of ecdsa-with-SHA256 (RFC 5758, section 3.2). */
const ECDSA_SHA256 = Buffer.from("300a06082a8648ce3d040302", "hex");
const SEQUENCE = 0x30;
const BIT_STRING = 0x03;
/** The tag of a TBSCertificate's version, which old certificates leave out (RFC 5280, section 4.1). */
const VERSION = 0xa0;

/**
 * Creates copies of certificates for use in a local TLS handshake, which needs the private key. Each key is replaced by
 * a generated one, and each certificate is re-signed with its issuer's replacement key. All else is copied byte for
 * byte, so validating the copies validates the originals, provided that the original signatures are correct. `issuerOf`
 * must ensure this: it returns the certificate whose key signed the given one, or null.
 */
export function createSurrogateCertificates(
  issuerOf: (certificate: X509Certificate) => X509Certificate | null,
): SurrogateCertificates {
  const pairs = new Map<string, { readonly publicKey: KeyObject; readonly privateKey: KeyObject }>();
  const pairFor = (real: KeyObject) => {
    const name = real.export({ type: "spki", format: "der" }).toString("base64");
    const pair = pairs.get(name) ?? generateKeyPairSync("ec", { namedCurve: "P-256" });
    pairs.set(name, pair);
    return pair;
  };
  return {
    of: (certificate) => {
      const issuer = issuerOf(certificate);
      // A certificate with no known issuer is signed with a throwaway key.
      const { privateKey } =
        issuer === null ? generateKeyPairSync("ec", { namedCurve: "P-256" }) : pairFor(issuer.publicKey);
      return toPem(resignCertificate(certificate.raw, pairFor(certificate.publicKey).publicKey, privateKey));
    },
    keyOf: ({ publicKey }) =>
      pairFor(publicKey).privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

function resignCertificate(certificate: Buffer, publicKey: KeyObject, issuerKey: KeyObject): Buffer {
  const [content = certificate] = elementsOf(certificate);
  const fields = elementsOf(content);
  const serial = fields[0]?.[0] === VERSION ? 1 : 0;
  // X.509 field order: serialNumber, signature, issuer, validity, subject, subjectPublicKeyInfo.
  fields[serial + 1] = ECDSA_SHA256;
  fields[serial + 5] = publicKey.export({ type: "spki", format: "der" });
  const signed = element(SEQUENCE, fields);
  const signature = element(BIT_STRING, [Buffer.of(0), sign("sha256", signed, issuerKey)]);
  return element(SEQUENCE, [signed, ECDSA_SHA256, signature]);
}

/** Returns a DER element's children with tag and length (X.690, section 8.1). OpenSSL has validated the input. */
function elementsOf(outer: Buffer): Buffer[] {
  const elements: Buffer[] = [];
  for (let at = contentRangeOf(outer, 0).begin; at < outer.length;) {
    const { end } = contentRangeOf(outer, at);
    elements.push(outer.subarray(at, end));
    at = end;
  }
  return elements;
}

function contentRangeOf(der: Buffer, at: number): { readonly begin: number; readonly end: number } {
  const length = der.readUInt8(at + 1);
  if (length < 0x80) return { begin: at + 2, end: at + 2 + length };
  const bytes = length - 0x80;
  const begin = at + 2 + bytes;
  return { begin, end: begin + der.readUIntBE(at + 2, bytes) };
}

function element(tag: number, parts: readonly Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  if (content.length < 0x80) return Buffer.concat([Buffer.of(tag, content.length), content]);
  const length = Buffer.alloc(4);
  length.writeUInt32BE(content.length);
  const digits = length.subarray(length.findIndex((byte) => byte !== 0));
  return Buffer.concat([Buffer.of(tag, 0x80 + digits.length), digits, content]);
}

function toPem(der: Buffer): string {
  return `-----BEGIN CERTIFICATE-----\n${der.toString("base64").replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
}
