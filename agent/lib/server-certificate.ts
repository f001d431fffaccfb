import { createPrivateKey, X509Certificate, type KeyObject } from "node:crypto";
import { createSecureContext } from "node:tls";

import { errorCode } from "#shared/lib/system-error-code.ts";
import { isWildcard } from "#shared/model/https.ts";

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g;
const RSA_BITS_MIN = 2048;
const CURVES = ["prime256v1", "secp384r1", "secp521r1"];

export interface ServerCertificate {
  /** The chain and the key, without anything else that the text had. */
  readonly pem: string;
  /** Identifies the chain, and says nothing about the key. */
  readonly fingerprint: string;
  readonly expiresAt: Date;
}

/** Parses a PEM chain with its key. Returns why it cannot serve the names if so, in words that never quote the text. */
export function parseServerCertificate(
  text: string,
  ...names: readonly string[]
): ServerCertificate | string {
  const chain = attempt(() => (text.match(CERTIFICATE) ?? []).map((one) => new X509Certificate(one)));
  const [own] = chain ?? [];
  if (chain === null || own === undefined) return "it has no valid certificate in PEM";
  const key = attempt(() => createPrivateKey({ key: text, passphrase: "" }));
  if (key === null) return "it has no unencrypted private key in PEM; append the key to the chain";
  if (!own.checkPrivateKey(key)) return "its private key does not belong to its first certificate";
  if (!isSupported(key)) return `its key must be RSA with at least ${RSA_BITS_MIN} bits, or ECDSA`;
  if (chain.some(hasWeakSignature)) return "its chain has a signature with SHA-1 or MD5";
  const unfit = names.find((name) => !covers(own, name));
  if (unfit !== undefined) return `its certificate is not valid for ${unfit}`;
  const pem = [...chain, key.export({ type: "pkcs8", format: "pem" })].join("");
  try {
    // Debian's OpenSSL has this security level, at which HAProxy refuses weak keys in a chain.
    createSecureContext({ cert: pem, key: pem, ciphers: "DEFAULT:@SECLEVEL=2" });
  } catch (error) {
    return `OpenSSL refuses it (${errorCode(error)})`;
  }
  return { pem, fingerprint: chain.map((one) => one.fingerprint256).join(" "), expiresAt: own.validToDate };
}

/** A wildcard needs the same wildcard in the certificate. */
function covers(certificate: X509Certificate, name: string): boolean {
  const matched = certificate.checkHost(name.replace("*", "any"))?.toLowerCase();
  return isWildcard(name) ? matched === name : matched !== undefined;
}

function isSupported({ asymmetricKeyType: type, asymmetricKeyDetails: details }: KeyObject): boolean {
  if (type === "rsa") return (details?.modulusLength ?? 0) >= RSA_BITS_MIN;
  return type === "ec" && CURVES.includes(details?.namedCurve ?? "");
}

/** No client checks a root's own signature. */
function hasWeakSignature(certificate: X509Certificate): boolean {
  return /sha1|md5/i.test(certificate.signatureAlgorithm ?? "") && certificate.subject !== certificate.issuer;
}

function attempt<T>(parse: () => T): T | null {
  try {
    return parse();
  } catch {
    return null;
  }
}
