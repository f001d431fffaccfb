import { createPrivateKey, createPublicKey, hkdfSync, sign, X509Certificate } from "node:crypto";

import { PrivateKey, PrivateKeyInfo } from "@peculiar/asn1-pkcs8";
import { AsnConvert, OctetString } from "@peculiar/asn1-schema";
import * as asn1 from "@peculiar/asn1-x509";

// Each end of a transfer authenticates with its own certificate (RFC 5280, version 1; RFC 8410), derived from the
// clusters' shared secret and a name. Any host can derive it again, so no key is stored or sent. The other end trusts
// exactly these bytes, so every version of muster must derive the same.

const SEED_BYTES = 32;
const ED25519 = new asn1.AlgorithmIdentifier({ algorithm: "1.3.101.112" });
const COMMON_NAME = "2.5.4.3";

/** The PEM-encoded key and certificate of one end of an instance transfer between clusters. */
export interface TlsIdentity {
  readonly key: string;
  readonly cert: string;
}

/** Derives a key and certificate deterministically from the secret, name and validity period. */
export function deriveTlsIdentity(
  secret: string,
  name: string,
  { from, until }: { readonly from: Date; readonly until: Date },
): TlsIdentity {
  const seed = new OctetString(hkdfSync("sha256", secret, "", `muster transfer ${name}`, SEED_BYTES));
  const pkcs8 = new PrivateKeyInfo({ privateKeyAlgorithm: ED25519, privateKey: new PrivateKey(derOf(seed)) });
  const key = createPrivateKey({ key: derOf(pkcs8), format: "der", type: "pkcs8" });
  const spki = createPublicKey(key).export({ format: "der", type: "spki" });
  const value = new asn1.AttributeValue({ utf8String: name });
  const subject = new asn1.Name([
    new asn1.RelativeDistinguishedName([new asn1.AttributeTypeAndValue({ type: COMMON_NAME, value })]),
  ]);
  const tbsCertificate = new asn1.TBSCertificate({
    serialNumber: Uint8Array.of(1).buffer,
    signature: ED25519,
    issuer: subject,
    validity: new asn1.Validity({ notBefore: from, notAfter: until }),
    subject,
    subjectPublicKeyInfo: AsnConvert.parse(spki, asn1.SubjectPublicKeyInfo),
  });
  const signatureValue = Uint8Array.from(sign(null, derOf(tbsCertificate), key)).buffer;
  const certificate = new asn1.Certificate({ tbsCertificate, signatureAlgorithm: ED25519, signatureValue });
  return {
    key: key.export({ format: "pem", type: "pkcs8" }).toString(),
    cert: new X509Certificate(derOf(certificate)).toString(),
  };
}

function derOf(value: object): Buffer {
  return Buffer.from(AsnConvert.serialize(value));
}
