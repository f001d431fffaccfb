import "reflect-metadata";
import { webcrypto } from "node:crypto";
import { isIP } from "node:net";

import { AsnConvert } from "@peculiar/asn1-schema";
import * as asn1 from "@peculiar/asn1-x509";
import * as x509 from "@peculiar/x509";

const EC = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" } as const;
const RSA = {
  name: "RSASSA-PKCS1-v1_5",
  hash: "SHA-256",
  publicExponent: new Uint8Array([1, 0, 1]),
} as const;
const DAY_MS = 86_400_000;
/** RFC 5280, section 4.2.1.10. */
const NAME_CONSTRAINTS = "2.5.29.30";

export interface CertificateSpec {
  readonly name: string;
  /** The issuing CA. If omitted, the certificate is self-signed. */
  readonly issuer?: IssuedCertificate;
  readonly ca?: boolean;
  /** Whether the key may sign certificates. Defaults to `ca`. */
  readonly signs?: boolean;
  readonly keys?: "ec" | "rsa" | "rsa1024";
  /** Start (`from`) and end (`to`) of the validity period, in days from now. */
  readonly from?: number;
  readonly to?: number;
  /** Extended key usages. If omitted, the certificate has no such extension. */
  readonly uses?: readonly ("clientAuth" | "serverAuth")[];
  /** The full subject, which overrides `name`. */
  readonly subject?: string;
  /** Maximum number of intermediate CAs between this CA and a leaf certificate. */
  readonly pathLength?: number;
  /** For a CA, the required subject prefix of the certificates it issues, such as `O=team`. */
  readonly permits?: string;
  /** For a CA, the domains and networks that it may and may not issue certificates for. */
  readonly constraints?: Partial<Record<"permittedSubtrees" | "excludedSubtrees", readonly string[]>>;
  /** DNS names and IP addresses for the subject alternative name. */
  readonly hosts?: readonly string[];
  /** Hash algorithm of the issuer's signature. */
  readonly digest?: "SHA-256" | "SHA-1";
}

/** A certificate and its key. */
export interface IssuedCertificate {
  readonly certificate: string;
  readonly key: string;
  readonly subject: string;
  readonly keys: webcrypto.CryptoKeyPair;
}

/** Generates a key and issues a certificate for it, as an operator's CA would. */
export async function issueTestCertificate(spec: CertificateSpec): Promise<IssuedCertificate> {
  const {
    name,
    issuer,
    ca = false,
    signs = ca,
    keys: kind = "ec",
    from = -1,
    to = 1,
    uses,
    subject = `CN=${name}`,
    pathLength,
    permits,
    hosts = [],
    digest: hash = "SHA-256",
  } = spec;
  const algorithm = kind === "ec" ? EC : { ...RSA, modulusLength: kind === "rsa" ? 2048 : 1024 };
  const keys = await webcrypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const signer = issuer?.keys ?? keys;
  const signingAlgorithm = { ...(signer.privateKey.algorithm.name === "ECDSA" ? EC : RSA), hash };
  const usage = signs ? x509.KeyUsageFlags.keyCertSign : x509.KeyUsageFlags.digitalSignature;
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject,
      issuer: issuer?.subject ?? subject,
      notBefore: new Date(Date.now() + from * DAY_MS),
      notAfter: new Date(Date.now() + to * DAY_MS),
      publicKey: keys.publicKey,
      signingKey: signer.privateKey,
      signingAlgorithm,
      extensions: [
        new x509.BasicConstraintsExtension(ca, pathLength, true),
        new x509.KeyUsagesExtension(usage, true),
        ...(uses === undefined
          ? []
          : [new x509.ExtendedKeyUsageExtension(uses.map((use) => x509.ExtendedKeyUsage[use]))]),
        ...(permits === undefined ? [] : [new x509.Extension(NAME_CONSTRAINTS, true, permitted(permits))]),
        ...(spec.constraints === undefined ? [] : [constraintsOf(spec.constraints)]),
        ...(hosts.length === 0
          ? []
          : [
              new x509.SubjectAlternativeNameExtension(
                hosts.map((value) => ({ type: isIP(value) === 0 ? "dns" : "ip", value })),
              ),
            ]),
      ],
    },
    webcrypto,
  );
  const pkcs8 = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  return {
    certificate: `${certificate.toString("pem")}\n`,
    key: `${x509.PemConverter.encode(pkcs8, "PRIVATE KEY")}\n`,
    subject,
    keys,
  };
}

/** Encodes X.509 `NameConstraints` of at most 127 bytes with one permitted `directoryName` subtree. */
function permitted(subject: string): Buffer {
  const der = (tag: number, content: Buffer) => Buffer.concat([Buffer.of(tag, content.length), content]);
  const name = Buffer.from(new x509.Name(subject).toArrayBuffer());
  return der(0x30, der(0xa0, der(0x30, der(0xa4, name))));
}

function constraintsOf(lists: NonNullable<CertificateSpec["constraints"]>): x509.Extension {
  const subtree = (name: string) =>
    new asn1.GeneralSubtree({
      base: new asn1.GeneralName(name.includes("/") ? { iPAddress: name } : { dNSName: name }),
    });
  const fields = Object.entries(lists).map(([key, names]) => [
    key,
    new asn1.GeneralSubtrees(names.map(subtree)),
  ]);
  return new x509.Extension(
    NAME_CONSTRAINTS,
    true,
    AsnConvert.serialize(new asn1.NameConstraints(Object.fromEntries(fields))),
  );
}
