import type { X509Certificate } from "node:crypto";
import { duplexPair } from "node:stream";
import { connect, createSecureContext, createServer, type SecureContextOptions } from "node:tls";

/** Arbitrary SNI name (RFC 6066, section 3), sent so that the server uses the `SNICallback` context. */
const SERVER_NAME = "cluster";
/** OpenSSL's level for keys of at least 112 bits of security (NIST SP 800-131A). */
const SECURITY_LEVEL = "DEFAULT@SECLEVEL=2";
/** Digest algorithms weak enough to forge a second certificate with the same signature. */
const FORGEABLE = /md\d|sha-?1$|sha1with/i;

/** Rejection reason: the certificate does not chain to a trusted CA. */
export const NO_AUTHORITY = "NO_AUTHORITY";
export const FORGEABLE_DIGEST = "FORGEABLE_DIGEST";

/**
 * Returns why a TLS server that trusts `trusted` would reject this client chain: an OpenSSL code, `NO_AUTHORITY` or
 * `FORGEABLE_DIGEST`. Null if the chain is valid. OpenSSL performs all checks of RFC 5280, section 6, except revocation
 * lists.
 */
export async function chainRejectionReason(
  leaf: X509Certificate,
  intermediates: readonly X509Certificate[],
  trusted: readonly X509Certificate[],
): Promise<string | null> {
  if (isForgeable(leaf)) return FORGEABLE_DIGEST;
  const signers = findIssuers(leaf, [...intermediates, ...trusted]);
  const ancestors = new Set([...signers.values()].flat());
  const anchors = trusted.filter((one) => ancestors.has(one));
  // Skip the costly handshake if the chain reaches no trusted CA.
  if (anchors.length === 0) return NO_AUTHORITY;
  // Imported lazily: few clusters need the ASN.1 library, and it stays in memory once loaded.
  const { createSurrogateCertificates } = await import("./rekeyed-certificate-copies.ts");
  const surrogates = createSurrogateCertificates((certificate) => signers.get(certificate)?.[0] ?? null);
  return verifyByHandshake({
    cert: [leaf, ...intermediates.filter((one) => ancestors.has(one))].map(surrogates.of).join(""),
    key: surrogates.keyOf(leaf),
    ca: anchors.map(surrogates.of),
    allowPartialTrustChain: true,
  });
}

/** Maps the leaf and each of its ancestors to the certificates whose keys signed it. */
function findIssuers(
  leaf: X509Certificate,
  others: readonly X509Certificate[],
): ReadonlyMap<X509Certificate, readonly X509Certificate[]> {
  const signers = new Map<X509Certificate, readonly X509Certificate[]>();
  const waiting = [leaf];
  for (let next = waiting.pop(); next !== undefined; next = waiting.pop()) {
    if (signers.has(next) || isForgeable(next)) continue;
    const certificate = next;
    // `checkIssued` compares names, key identifiers and key usage; only `verify` checks the signature.
    const found = others.filter(
      (one) => certificate.checkIssued(one) && certificate.verify(one.publicKey) && hasStrongKey(one),
    );
    signers.set(certificate, found);
    waiting.push(...found);
  }
  return signers;
}

// Check digest and key strength here: the surrogate certificates that OpenSSL gets are always strong.

function isForgeable({ signatureAlgorithm = "" }: X509Certificate): boolean {
  return FORGEABLE.test(signatureAlgorithm);
}

function hasStrongKey(certificate: X509Certificate): boolean {
  try {
    createSecureContext({ cert: certificate.toString(), ca: [], ciphers: SECURITY_LEVEL });
    return true;
  } catch {
    return false;
  }
}

/** Runs an in-memory TLS handshake with the same context as client and server. */
function verifyByHandshake(options: SecureContextOptions): Promise<string | null> {
  const secureContext = createSecureContext(options);
  const [clientEnd, serverEnd] = duplexPair();
  const { promise, resolve } = Promise.withResolvers<string | null>();
  const server = createServer({
    ca: [],
    requestCert: true,
    rejectUnauthorized: false,
    SNICallback: (_name, use) => use(null, secureContext),
  });
  server.once("secureConnection", ({ authorized, authorizationError }) =>
    // `authorizationError` is typed as `Error`, but on a server socket it is the error code.
    resolve(authorized ? null : String(authorizationError)),
  );
  server.once("tlsClientError", ({ message }) => resolve(message));
  server.emit("connection", serverEnd);
  const client = connect({
    socket: clientEnd,
    servername: SERVER_NAME,
    secureContext,
    rejectUnauthorized: false,
  });
  client.on("error", () => undefined); // The TLS server side reports handshake errors.
  return promise.finally(() => {
    client.destroy();
    serverEnd.destroy();
  });
}
