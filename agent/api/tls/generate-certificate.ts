// Import order matters: the X.509 library depends on the module imported before it.
import "reflect-metadata";
import { createPrivateKey, createPublicKey, webcrypto } from "node:crypto";

import { AsnConvert } from "@peculiar/asn1-schema";
import * as asn1 from "@peculiar/asn1-x509";
import * as x509 from "@peculiar/x509";

import { HOST_CA_UNIT } from "./certificate-chain.ts";

export interface CertificateSubject {
  readonly commonName: string;
  readonly dnsNames: readonly string[];
  /** The IP addresses that the certificate covers, as text. */
  readonly addresses: readonly string[];
  readonly notBefore: Date;
  readonly notAfter: Date;
  /** The subject's private key: ECDSA P-256, PKCS #8 PEM. Null generates a new one. */
  readonly key: string | null;
  /** The role recorded in the subject's OU: a CA, an agent that supports the cluster CA, or a replica. Absent: no OU. */
  readonly as?: "authority" | "agent" | "database";
  /** The signing CA's chain and key in PEM. Absent: self-signed. */
  readonly issuer?: { readonly certificate: string; readonly key: string };
}

/** A generated certificate and its key. All fields are PEM-encoded. */
export interface GeneratedCertificate {
  /** The certificate plus its issuer's chain, or the host CA if an agent self-signed it (certificate-chain.ts). */
  readonly certificate: string;
  readonly key: string;
  /** The issuer's certificate cross-signed by the host CA. Absent without an issuer. */
  readonly cross?: string;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" } as const;

/** Maximum length of a common name (RFC 5280, appendix A). */
const NAME_CHARS_MAX = 64;

/** Generates an X.509 certificate (RFC 5280). */
export async function makeCertificate(subject: CertificateSubject): Promise<GeneratedCertificate> {
  const keys =
    subject.key === null
      ? await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"])
      : await readKeys(subject.key);
  const { as, issuer, notBefore, notAfter } = subject;
  const unit = as === undefined ? [] : [{ OU: [`muster ${as}`] }];
  // Pass the common name as a raw string, so that it is not parsed as distinguished name syntax.
  const common = { utf8String: Array.from(subject.commonName).slice(0, NAME_CHARS_MAX).join("") };
  const name = new x509.Name([...unit, { CN: [common] }]);
  const own = { issuer: name, signingKey: keys.privateKey, signingAlgorithm: ALGORITHM, extensions: [] };
  const { extensions, ...signer } = issuer === undefined ? own : await signerOf(issuer);
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject: name,
      publicKey: keys.publicKey,
      notBefore,
      notAfter,
      ...signer,
      extensions: [
        ...usageExtensions(subject),
        await x509.SubjectKeyIdentifierExtension.create(keys.publicKey, false, webcrypto),
        ...extensions,
      ],
    },
    webcrypto,
  );
  const pkcs8 = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  const byHostCa = as === "agent" ? await signedByHostCa(subject, keys) : "";
  return {
    certificate: `${certificate.toString("pem")}\n${issuer?.certificate ?? byHostCa}`,
    key: `${x509.PemConverter.encode(pkcs8, "PRIVATE KEY")}\n`,
    ...(issuer !== undefined && { cross: byHostCa }),
  };
}

/** The host CA's own certificate or, where there is an issuer, its cross-certificate for that issuer. The host CA has the host's key. */
async function signedByHostCa(subject: CertificateSubject, keys: webcrypto.CryptoKeyPair): Promise<string> {
  const { issuer, notBefore, notAfter } = subject;
  const id = await x509.SubjectKeyIdentifierExtension.create(keys.publicKey, false, webcrypto);
  const name = new x509.Name([{ OU: [HOST_CA_UNIT] }, { CN: [id.keyId] }]);
  const cluster = issuer && new x509.X509Certificate(x509.PemConverter.decodeFirst(issuer.certificate));
  const certificate = await x509.X509CertificateGenerator.create(
    {
      subject: cluster?.subjectName ?? name,
      publicKey: cluster?.publicKey ?? keys.publicKey,
      issuer: name,
      signingKey: keys.privateKey,
      signingAlgorithm: ALGORITHM,
      notBefore,
      notAfter,
      extensions: [
        ...caExtensions(cluster === undefined ? 1 : 0),
        new x509.AuthorityKeyIdentifierExtension(id.keyId),
        ...(cluster?.getExtensions(x509.SubjectKeyIdentifierExtension) ?? [id]),
        // Both host CA and cross-certificate get name constraints: some clients ignore a trust anchor's.
        nameConstraintsOf(subject),
      ],
    },
    webcrypto,
  );
  return `${certificate.toString("pem")}\n`;
}

/** Builds name constraints that permit only this host's names and addresses: RFC 5280, section 4.2.1.10. */
function nameConstraintsOf({ dnsNames, addresses }: CertificateSubject): x509.Extension {
  const subtrees = [
    ...dnsNames.map((dNSName) => ({ dNSName })),
    ...addresses.map((address) => ({ iPAddress: `${address}/${address.includes(":") ? 128 : 32}` })),
  ].map((name) => new asn1.GeneralSubtree({ base: new asn1.GeneralName(name) }));
  const value = new asn1.NameConstraints({ permittedSubtrees: new asn1.GeneralSubtrees(subtrees) });
  return new x509.Extension(asn1.id_ce_nameConstraints, true, AsnConvert.serialize(value));
}

function caExtensions(pathLength: number): x509.Extension[] {
  return [
    new x509.BasicConstraintsExtension(true, pathLength, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
    new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
  ];
}

function usageExtensions({ as, dnsNames, addresses }: CertificateSubject): x509.Extension[] {
  if (as === "authority") return caExtensions(0);
  const names = [
    ...dnsNames.map((value) => ({ type: "dns" as const, value })),
    ...addresses.map((value) => ({ type: "ip" as const, value })),
  ];
  return [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]),
    ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
  ];
}

async function signerOf({ certificate, key }: NonNullable<CertificateSubject["issuer"]>) {
  const own = new x509.X509Certificate(x509.PemConverter.decodeFirst(certificate));
  const curve = createPrivateKey(key).asymmetricKeyDetails?.namedCurve;
  const signingAlgorithm =
    curve === undefined
      ? { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" }
      : { ...ALGORITHM, ...(curve === "secp384r1" && { namedCurve: "P-384", hash: "SHA-384" }) };
  const pkcs8 = x509.PemConverter.decodeFirst(key);
  const signingKey = await webcrypto.subtle.importKey("pkcs8", pkcs8, signingAlgorithm, false, ["sign"]);
  const id = own.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  const extensions = id === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(id)];
  return { issuer: own.subjectName, signingKey, signingAlgorithm, extensions };
}

async function readKeys(pem: string): Promise<webcrypto.CryptoKeyPair> {
  const { subtle } = webcrypto;
  const spki = createPublicKey(pem).export({ type: "spki", format: "der" });
  return {
    privateKey: await subtle.importKey("pkcs8", x509.PemConverter.decodeFirst(pem), ALGORITHM, true, [
      "sign",
    ]),
    publicKey: await subtle.importKey("spki", spki, ALGORITHM, true, ["verify"]),
  };
}
