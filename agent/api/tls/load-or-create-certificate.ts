import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { lstat, readFile } from "node:fs/promises";
import { isIP } from "node:net";
import { join } from "node:path";
import { createSecureContext } from "node:tls";
import { fileURLToPath } from "node:url";

import { toWire } from "./child-process-request-codec.ts";
import { permittedBy } from "./name-constraints.ts";
import { CROSS_FILE } from "./certificate-chain.ts";
import type { CertificateSubject, GeneratedCertificate } from "./generate-certificate.ts";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { TextEncodingError, decodeTextFile } from "#shared/lib/decode-text.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import {
  type ApiCertificate,
  isManagedByCa,
  isAgentGenerated,
  issuedValidityFrom,
  needsIssuing,
  needsRenewal,
  validityFrom,
} from "#shared/model/api-certificate.ts";
import type { Authority } from "#shared/registry/records/cluster.ts";

/** A TLS certificate and its private key, in PEM. */
export interface TlsIdentity {
  readonly certificate: string;
  readonly key: string;
}

export interface CertificateOptions {
  /** Existing directory for the certificate and key files. */
  readonly directory: string;
  readonly hostname: string;
  /** Configured API host names and addresses. An agent-generated certificate is renewed to cover them. */
  readonly apiNames: readonly string[];
  /** This host's current IP addresses. */
  readonly addresses: readonly string[];
  readonly now: EpochMs;
  /** The cluster CA with its plaintext key. Absent if there is no CA or its key is unavailable. */
  readonly issuer?: Authority | null;
}

export const CERTIFICATE_FILE = "api-certificate.pem";
const KEY_FILE = "api-key.pem";
const AGENT_SUBJECT_OU = "OU=muster agent";

const CHILD_SCRIPT = fileURLToPath(new URL("./certificate-child.ts", import.meta.url));
const CHILD_TIMEOUT_MS = 30_000;
/** How much of the end of the child's stderr is included in errors. */
const STDERR_CHARS_MAX = 2000;

/**
 * Returns the API certificate. The first start generates a self-signed one (ECDSA P-256). It is renewed with the same
 * key when due (see `needsRenewal`), by the cluster CA once one exists. Operator-supplied files are never changed. Throws
 * `path_error` if only one file exists or the key does not match.
 */
export async function ensureCertificate(options: CertificateOptions): Promise<TlsIdentity> {
  const paths = {
    certificate: join(options.directory, CERTIFICATE_FILE),
    key: join(options.directory, KEY_FILE),
  };
  const { certificate, key } = await readFiles(paths);
  let signing: Signing | null = { as: "agent", ...(options.issuer && { issuer: options.issuer }) };
  if (certificate !== null && key !== null) {
    signing = await signingFor(
      certificate,
      validatePair({ certificate, key }, paths, options.apiNames),
      options,
    );
    if (signing === null) return { certificate, key };
  } else if (key !== null) {
    throw missing(paths.certificate, paths.key);
  } else if (certificate !== null && !isAgentGenerated(inspectStored(certificate, paths, options.apiNames))) {
    throw missing(paths.key, paths.certificate);
  }

  const generated = await makeCertificate(options, signing, key === null ? null : createPrivateKey(key));
  const now = await readFiles(paths);
  // An operator replaced the files while the certificate was being generated.
  if (now.certificate !== certificate || now.key !== key) return ensureCertificate(options);
  if (generated.cross !== undefined)
    await writeFileAtomic(join(options.directory, CROSS_FILE), generated.cross, 0o644);
  // Write the certificate first: after a crash, a lone certificate is recognizable as agent-generated.
  await writeFileAtomic(paths.certificate, generated.certificate, 0o644);
  if (key === null) await writeFileAtomic(paths.key, generated.key, 0o600);
  return { certificate: generated.certificate, key: key ?? generated.key };
}

type Signing = Pick<CertificateSubject, "as" | "issuer">;

export async function partitionNamesByConstraints(
  chain: string,
  { hostname, apiNames, addresses }: Pick<CertificateOptions, "hostname" | "apiNames" | "addresses">,
) {
  const own = [hostname, ...apiNames, ...addresses].filter(isUnscoped);
  const all = [...new Set([hostname, "localhost", "127.0.0.1", "::1", ...own])];
  const isPermitted = await permittedBy(chain);
  return {
    permitted: all.filter(isPermitted),
    forbidden: all.filter((name) => !isPermitted(name)),
    /** Whether the CA permits any name or address of this host. Loopback alone would serve no client. */
    isUsable: own.some(isPermitted),
  };
}

/** Returns how to sign the replacement certificate, or null to keep the current one. */
async function signingFor(
  certificate: string,
  stored: ApiCertificate,
  options: CertificateOptions,
): Promise<Signing | null> {
  const { issuer, now, apiNames } = options;
  if (!isAgentGenerated(stored)) return null;
  const { permitted, forbidden } = await partitionNamesByConstraints(
    stored.selfSigned ? "" : certificate,
    options,
  );
  const has = (name: string): boolean => inspectCertificate(certificate, [name]).complete;
  const facts = { ...stored, complete: apiNames.every((name) => has(name) || forbidden.includes(name)) };
  const forAll = issuer?.forAll === true;
  if (!issuer || !isManagedByCa(facts, { forAll }))
    return needsRenewal(facts, now) ? { ...(facts.marked === true && { as: "agent" }) } : null;
  const hasIssued = certificate.endsWith(issuer.certificate) && permitted.every(has) && !forbidden.some(has);
  return needsIssuing(facts, { forAll, hasIssued }, now) ? { as: "agent", issuer } : null;
}

/** Scoped addresses (`%eth0`) are only meaningful on this host. */
const isUnscoped = (address: string): boolean => !address.includes("%");

/** Reads the details of the API certificate. Throws if it cannot be parsed. */
export function inspectCertificate(certificate: string, apiNames: readonly string[]): ApiCertificate {
  const x509 = new X509Certificate(certificate);
  return {
    notBefore: epochMs(x509.validFromDate.getTime()),
    notAfter: epochMs(x509.validToDate.getTime()),
    selfSigned:
      x509.publicKey.asymmetricKeyDetails?.namedCurve === "prime256v1" && x509.verify(x509.publicKey),
    marked: x509.subject.split("\n").includes(AGENT_SUBJECT_OU),
    complete: apiNames.every(
      (name) => (isIP(name) === 0 ? x509.checkHost(name) : x509.checkIP(name)) !== undefined,
    ),
  };
}

function inspectStored(certificate: string, paths: TlsIdentity, apiNames: readonly string[]): ApiCertificate {
  try {
    return inspectCertificate(certificate, apiNames);
  } catch {
    throw unreadable(paths);
  }
}

function validatePair(pair: TlsIdentity, paths: TlsIdentity, apiNames: readonly string[]): ApiCertificate {
  let matches: boolean;
  try {
    matches = new X509Certificate(pair.certificate).checkPrivateKey(createPrivateKey(pair.key));
    if (matches) createSecureContext({ cert: pair.certificate, key: pair.key });
  } catch {
    throw unreadable(paths);
  }
  if (!matches) {
    const cause = `the key does not match ${paths.certificate}; remove both files to generate a new pair`;
    throw new AppError("path_error", { path: paths.key, cause });
  }
  return inspectStored(pair.certificate, paths, apiNames);
}

function unreadable(paths: TlsIdentity): AppError {
  const cause = `the certificate or its key ${paths.key} cannot be read; remove both files to generate a new pair`;
  return new AppError("path_error", { path: paths.certificate, cause });
}

function missing(path: string, other: string): AppError {
  const cause = `the file is missing, but ${other} exists; restore the missing file, or remove the other to generate a new pair`;
  return new AppError("path_error", { path, cause });
}

async function makeCertificate(
  options: CertificateOptions,
  signing: Signing,
  key: KeyObject | null,
): Promise<GeneratedCertificate> {
  const { hostname, now } = options;
  const { notBefore, notAfter } = signing.issuer === undefined ? validityFrom(now) : issuedValidityFrom(now);
  const { permitted } = await partitionNamesByConstraints(signing.issuer?.certificate ?? "", options);
  return generateInChildProcess({
    ...signing,
    // Clients apply name constraints to a common name that looks like a host name.
    commonName: permitted.includes(hostname) ? hostname : `host ${hostname}`,
    dnsNames: permitted.filter((name) => isIP(name) === 0),
    addresses: permitted.filter((name) => isIP(name) !== 0),
    notBefore: new Date(notBefore),
    notAfter: new Date(notAfter),
    key: key?.export({ type: "pkcs8", format: "pem" }).toString() ?? null,
  });
}

/** Generates a certificate in a child process. Pipes keep the key out of files and the process list. */
export async function generateInChildProcess(subject: CertificateSubject): Promise<GeneratedCertificate> {
  const running = runTool([process.execPath, CHILD_SCRIPT], {
    timeout: CHILD_TIMEOUT_MS,
    killSignal: "SIGKILL",
  });
  running.child.stdin?.on("error", () => undefined).end(toWire(subject)); // Ignore stdin errors: an early exit of the child process is reported below.
  const { stdout } = await running.catch(
    ({ killed, stderr }: { readonly killed: boolean; readonly stderr: string }) => {
      // Leave stdout out of the error: it may contain the key.
      const late = killed ? `timed out after ${CHILD_TIMEOUT_MS} ms; ` : "";
      throw new Error(`the certificate could not be generated: ${late}${stderr.slice(-STDERR_CHARS_MAX)}`);
    },
  );
  return JSON.parse(stdout) as GeneratedCertificate;
}

async function readFiles(paths: TlsIdentity): Promise<{ [file in keyof TlsIdentity]: string | null }> {
  return { certificate: await readIfExists(paths.certificate), key: await readIfExists(paths.key) };
}

/** Returns null for a missing file. Throws `path_error` for a dangling symlink, whose target may appear soon. */
async function readIfExists(path: string): Promise<string | null> {
  try {
    return decodeTextFile(await readFile(path));
  } catch (error) {
    if (error instanceof TextEncodingError) throw new AppError("path_error", { path, cause: error.message });
    if (errorCode(error) !== "ENOENT") throw error;
    if ((await lstat(path).catch(() => null)) === null) return null;
    throw new AppError("path_error", { path, cause: "the target of this symbolic link does not exist" });
  }
}
