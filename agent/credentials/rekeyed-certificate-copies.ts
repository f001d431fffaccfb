import { generateKeyPairSync, sign, X509Certificate, type KeyObject } from "node:crypto";

import { BitString, Constructed, fromBER, ObjectIdentifier, Sequence } from "asn1js";

import { AppError } from "#shared/errors/app-error.ts";

/** PEM certificates identical to the originals except that they use locally generated keys. */
export interface SurrogateCertificates {
  readonly of: (certificate: X509Certificate) => string;
  /** Returns the surrogate certificate's private key in PEM. */
  readonly keyOf: (certificate: X509Certificate) => string;
}

/** AlgorithmIdentifier of ecdsa-with-SHA256 (RFC 5758, section 3.2). */
const ECDSA_SHA256 = new Sequence({ value: [new ObjectIdentifier({ value: "1.2.840.10045.4.3.2" })] });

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
      return resignCertificate(certificate, pairFor(certificate.publicKey).publicKey, privateKey).toString();
    },
    keyOf: ({ publicKey }) =>
      pairFor(publicKey).privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

function resignCertificate(
  { raw }: X509Certificate,
  publicKey: KeyObject,
  issuerKey: KeyObject,
): X509Certificate {
  const [content] = parseExactly(raw).valueBlock.value as [Sequence];
  const fields = content.valueBlock.value;
  // The order is version, serialNumber, signature, issuer, validity, subject, subjectPublicKeyInfo. Old certificates
  // leave the version out (RFC 5280, section 4.1).
  const serial = fields[0] instanceof Constructed ? 1 : 0;
  fields[serial + 1] = ECDSA_SHA256;
  fields[serial + 5] = parseExactly(publicKey.export({ type: "spki", format: "der" }));
  const signature = new BitString({ valueHex: sign("sha256", Buffer.from(content.toBER()), issuerKey) });
  return new X509Certificate(
    Buffer.from(new Sequence({ value: [content, ECDSA_SHA256, signature] }).toBER()),
  );
}

/** Refuses a value that would change when it is encoded again, because its copy would prove nothing about it. */
function parseExactly(der: Buffer): Sequence {
  const { result } = fromBER(der, { parseEmbedded: false });
  if (result instanceof Sequence && der.equals(Buffer.from(result.toBER()))) return result;
  throw new AppError("access_denied", {}, "a certificate in the chain is not valid DER; have it reissued");
}
