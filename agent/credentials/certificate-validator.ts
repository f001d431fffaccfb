import {
  constants,
  createPrivateKey,
  sign,
  verify,
  X509Certificate,
  type KeyObject,
  type SignKeyObjectInput,
} from "node:crypto";

import { FORGEABLE_DIGEST, NO_AUTHORITY, chainRejectionReason } from "./verify-client-chain.ts";
import type { CertificateHolder, Certificates, ScramBinding } from "#agent/ports/credentials.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";

/** Domain separation label, so that signatures made for another protocol do not verify. */
const LABEL = "muster join by certificate, 1";
/** Maximum length of a certificate chain, including the leaf. */
const CHAIN_MAX = 5;
const AUTHORITIES_MAX = 64;
/** Shorter RSA keys are rejected (NIST SP 800-131A). */
const RSA_BITS_MIN = 2048;
const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/**
 * Validates certificates with OpenSSL, by the rules for TLS clients. There is no revocation lookup: to revoke a
 * certificate, stop trusting its CA.
 */
export class X509Certificates implements Certificates {
  holder(pem: { readonly certificate: string; readonly key: string }): CertificateHolder {
    const configError = (field: string, rule: string): AppError =>
      new AppError("config_error", { field: `credentials.${field}`, rule });
    const chain = parse(pem.certificate, CHAIN_MAX);
    const [leaf] = chain ?? [];
    if (chain === null || leaf === undefined) {
      throw configError("client_cert", `must be one to ${CHAIN_MAX} certificates in PEM`);
    }
    const key = privateKey(pem.key);
    if (key === null) throw configError("client_key", "must be a private key in PEM, not encrypted");
    if (!leaf.checkPrivateKey(key)) throw configError("client_key", "does not match the certificate");
    if (!isStrong(key)) throw configError("client_key", KEY_RULE);
    return {
      // Re-serialize the chain so that a private key in the same PEM file is never sent.
      chain: chain.map(String).join(""),
      sign: (binding) => sign(hashFor(key), signedPayload(binding), withPadding(key)).toString("base64"),
    };
  }

  requireAuthorities(pem: string): void {
    if ((parse(pem, AUTHORITIES_MAX) ?? []).length > 0) return;
    throw new AppError("config_error", {
      field: "credentials.trusted_ca",
      rule: "must be certificates in PEM",
    });
  }

  async holderOf(presented: {
    readonly chain: string;
    readonly signature: string;
    readonly binding: ScramBinding;
    readonly trustedCa: string;
  }): Promise<string> {
    const { chain, signature, binding, trustedCa } = presented;
    const given = parse(chain, CHAIN_MAX);
    const [leaf, ...intermediates] = given ?? [];
    if (given === null || leaf === undefined) throw denied("the certificate cannot be read");
    const key = leaf.publicKey;
    if (!isStrong(key)) throw denied(`the certificate's key ${KEY_RULE}`);
    if (!verify(hashFor(key), signedPayload(binding), withPadding(key), Buffer.from(signature, "base64"))) {
      throw denied("the joining host does not have the private key of the certificate it presented");
    }
    const reason = await chainRejectionReason(leaf, intermediates, parse(trustedCa, AUTHORITIES_MAX) ?? []);
    if (reason !== null) throw denied(describeRejection(reason, leaf));
    const name: unknown = leaf.toLegacyObject().subject.CN;
    if (typeof name !== "string" || name === "")
      throw denied("the certificate must have exactly one common name");
    return name;
  }
}

const KEY_RULE = `must be EC, Ed25519 or RSA of at least ${RSA_BITS_MIN} bits`;

function denied(text: string): AppError {
  return new AppError("access_denied", {}, text);
}

const REASONS: Readonly<Record<string, string>> = {
  [NO_AUTHORITY]: "the certificate was not issued by a CA that the cluster trusts",
  [FORGEABLE_DIGEST]: "the certificate was signed with an insecure digest; have it reissued with SHA-256",
  CERT_HAS_EXPIRED: "a CA in the certificate chain has expired",
  CERT_NOT_YET_VALID: "a CA in the certificate chain is not valid yet",
  INVALID_PURPOSE:
    "the certificate, or a CA in its chain, is not valid for client authentication (extended key usage clientAuth); alternatively, the certificate's issuer is not a CA",
  INVALID_CA: "the certificate's issuer is not a CA",
  PATH_LENGTH_EXCEEDED: "the certificate chain is longer than one of its CAs allows (pathlen)",
};

function describeRejection(
  reason: string,
  { validFrom, validTo, validFromDate, validToDate }: X509Certificate,
): string {
  const now = Date.now();
  if (now < validFromDate.getTime() || validToDate.getTime() < now)
    return `the certificate has expired or is not valid yet; it is valid from ${validFrom} to ${validTo} only`;
  return (
    REASONS[reason] ??
    `the certificate violates a restriction of its CA chain, such as a name constraint (OpenSSL: ${reason})`
  );
}

/** Parses PEM certificates in order, ignoring other text. Null if there are too many or one is invalid. */
function parse(pem: string, max: number): X509Certificate[] | null {
  const blocks = pem.match(PEM_BLOCK) ?? [];
  if (blocks.length > max) return null;
  try {
    return blocks.map((block) => new X509Certificate(block));
  } catch {
    return null;
  }
}

function privateKey(pem: string): KeyObject | null {
  try {
    return createPrivateKey(pem);
  } catch {
    return null;
  }
}

function isStrong({ asymmetricKeyType: type, asymmetricKeyDetails: details }: KeyObject): boolean {
  if (type === "rsa") return (details?.modulusLength ?? 0) >= RSA_BITS_MIN;
  return type === "ec" || type === "ed25519";
}

/** Returns the signature digest, or null for Ed25519, which has a built-in hash. */
function hashFor({ asymmetricKeyType }: KeyObject): string | null {
  return asymmetricKeyType === "ed25519" ? null : "sha256";
}

/** Selects PSS padding for RSA keys (RFC 8017, section 8.1); other key types use no padding. */
function withPadding(key: KeyObject): SignKeyObjectInput {
  if (key.asymmetricKeyType !== "rsa") return { key };
  return {
    key,
    padding: constants.RSA_PKCS1_PSS_PADDING,
    saltLength: constants.RSA_PSS_SALTLEN_DIGEST,
  };
}

function signedPayload(binding: ScramBinding): Buffer {
  return Buffer.from(canonicalJson([LABEL, binding]), "utf8");
}
