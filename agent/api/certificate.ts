import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { lstat, readFile } from "node:fs/promises";
import { isIP } from "node:net";
import { join } from "node:path";
import { createSecureContext } from "node:tls";
import { fileURLToPath } from "node:url";

import { toWire } from "#agent/api/certificate-wire.ts";
import { permittedBy } from "#agent/api/name-constraints.ts";
import { CROSS_FILE } from "#agent/api/served-chain.ts";
import type { CertificateSubject, MadeCertificate } from "#agent/api/x509.ts";
import { writeWhole } from "#agent/files/whole-file.ts";
import { runTool } from "#agent/programs/tool.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { NotText, textOf } from "#shared/lib/text-bytes.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import {
  type ApiCertificate,
  isIssuedFor,
  isOwn,
  issuedValidityFrom,
  isToIssue,
  isToRenew,
  validityFrom,
} from "#shared/model/api-certificate.ts";
import type { Authority } from "#shared/registry/records/cluster.ts";

/** What a TLS listener shows and proves. PEM texts. */
export interface TlsIdentity {
  readonly certificate: string;
  readonly key: string;
}

export interface CertificateOptions {
  /** Folder that holds the two files; it exists. */
  readonly directory: string;
  readonly hostname: string;
  /** Names and IP addresses under which the configuration lets the API be called. A certificate that this agent made is renewed for them. */
  readonly calledBy: readonly string[];
  /** This host's IP addresses as they are when the certificate is made. */
  readonly addresses: readonly string[];
  readonly now: EpochMs;
  /** The cluster's authority, with its key in clear text. Left out: there is none, or its key is not here. */
  readonly issuer?: Authority | null;
}

export const CERTIFICATE_FILE = "api-certificate.pem";
const KEY_FILE = "api-key.pem";
const MARK = "OU=muster agent";

/** The one place that knows where the child's code is. */
const CHILD = fileURLToPath(new URL("./certificate-child.ts", import.meta.url));
/** Longest it may take on a loaded machine. Milliseconds. */
const CHILD_MS_MAX = 30_000;
/** What is told of its complaints: their end. */
const STDERR_CHARS_MAX = 2000;

/**
 * This agent's certificate for its REST API. The first start makes a self-signed one (ECDSA P-256), which is renewed for the same key when
 * it must be (see isToRenew), and by the cluster's authority once there is one. Files that an operator has put there are used as they are and never changed. Throws path_error when
 * one of the two is missing, or they do not fit.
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
      checkedPair({ certificate, key }, paths, options.calledBy),
      options,
    );
    if (signing === null) return { certificate, key };
  } else if (key !== null) {
    throw missing(paths.certificate, paths.key);
  } else if (certificate !== null && !isOwn(readFacts(certificate, paths, options.calledBy))) {
    throw missing(paths.key, paths.certificate);
  }

  const made = await makeCertificate(options, signing, key === null ? null : createPrivateKey(key));
  const now = await readFiles(paths);
  // An operator has put other files there meanwhile.
  if (now.certificate !== certificate || now.key !== key) return ensureCertificate(options);
  if (made.cross !== undefined) await writeWhole(join(options.directory, CROSS_FILE), made.cross, 0o644);
  // In this order: if this is cut short, what is there alone can be told to be of this agent's making.
  await writeWhole(paths.certificate, made.certificate, 0o644);
  if (key === null) await writeWhole(paths.key, made.key, 0o600);
  return { certificate: made.certificate, key: key ?? made.key };
}

type Signing = Pick<CertificateSubject, "as" | "issuer">;

/** The names and addresses of this host, split by the name constraints of a CA's chain. */
export async function namesUnder(
  chain: string,
  { hostname, calledBy, addresses }: Pick<CertificateOptions, "hostname" | "calledBy" | "addresses">,
) {
  const own = [hostname, ...calledBy, ...addresses].filter(isEverywhere);
  const all = [...new Set([hostname, "localhost", "127.0.0.1", "::1", ...own])];
  const isPermitted = await permittedBy(chain);
  return {
    permitted: all.filter(isPermitted),
    forbidden: all.filter((name) => !isPermitted(name)),
    /** A certificate for loopback alone would serve no client. */
    isUsable: own.some(isPermitted),
  };
}

/** How the one is made that takes its place; null: it stays. */
async function signingFor(
  certificate: string,
  stored: ApiCertificate,
  options: CertificateOptions,
): Promise<Signing | null> {
  const { issuer, now, calledBy } = options;
  if (!isOwn(stored)) return null;
  const { permitted, forbidden } = await namesUnder(stored.selfSigned ? "" : certificate, options);
  const has = (name: string): boolean => factsOf(certificate, [name]).complete;
  const facts = { ...stored, complete: calledBy.every((name) => has(name) || forbidden.includes(name)) };
  const forAll = issuer?.forAll === true;
  if (!issuer || !isIssuedFor(facts, { forAll }))
    return isToRenew(facts, now) ? { ...(facts.marked === true && { as: "agent" }) } : null;
  const hasIssued = certificate.endsWith(issuer.certificate) && permitted.every(has) && !forbidden.some(has);
  return isToIssue(facts, { forAll, hasIssued }, now) ? { as: "agent", issuer } : null;
}

/** Interfaces (`%eth0`) mean something on this host only. */
const isEverywhere = (address: string): boolean => !address.includes("%");

/** Throws path_error when it cannot be read. */
export function factsOf(certificate: string, calledBy: readonly string[]): ApiCertificate {
  const x509 = new X509Certificate(certificate);
  return {
    notBefore: epochMs(x509.validFromDate.getTime()),
    notAfter: epochMs(x509.validToDate.getTime()),
    selfSigned:
      x509.publicKey.asymmetricKeyDetails?.namedCurve === "prime256v1" && x509.verify(x509.publicKey),
    marked: x509.subject.split("\n").includes(MARK),
    complete: calledBy.every(
      (name) => (isIP(name) === 0 ? x509.checkHost(name) : x509.checkIP(name)) !== undefined,
    ),
  };
}

function readFacts(certificate: string, paths: TlsIdentity, calledBy: readonly string[]): ApiCertificate {
  try {
    return factsOf(certificate, calledBy);
  } catch {
    throw unreadable(paths);
  }
}

function checkedPair(pair: TlsIdentity, paths: TlsIdentity, calledBy: readonly string[]): ApiCertificate {
  let fits: boolean;
  try {
    fits = new X509Certificate(pair.certificate).checkPrivateKey(createPrivateKey(pair.key));
    if (fits) createSecureContext({ cert: pair.certificate, key: pair.key });
  } catch {
    throw unreadable(paths);
  }
  if (!fits) {
    const cause = `it is not the key of ${paths.certificate}; remove both to have new ones made`;
    throw new AppError("path_error", { path: paths.key, cause });
  }
  return readFacts(pair.certificate, paths, calledBy);
}

function unreadable(paths: TlsIdentity): AppError {
  const cause = `it or ${paths.key} cannot be read; remove both to have new ones made`;
  return new AppError("path_error", { path: paths.certificate, cause });
}

function missing(path: string, other: string): AppError {
  const cause = `it is missing beside ${other}; put it there, or remove both to have new ones made`;
  return new AppError("path_error", { path, cause });
}

async function makeCertificate(
  options: CertificateOptions,
  signing: Signing,
  key: KeyObject | null,
): Promise<MadeCertificate> {
  const { hostname, now } = options;
  const { notBefore, notAfter } = signing.issuer === undefined ? validityFrom(now) : issuedValidityFrom(now);
  const { permitted } = await namesUnder(signing.issuer?.certificate ?? "", options);
  return askChild({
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

/** The subject goes in and the pair comes out by pipes: the key is never in a file of the child's, nor in a process list. */
export async function askChild(subject: CertificateSubject): Promise<MadeCertificate> {
  const working = runTool([process.execPath, CHILD], { timeout: CHILD_MS_MAX, killSignal: "SIGKILL" });
  working.child.stdin?.on("error", () => undefined).end(toWire(subject)); // A child that is gone says so below.
  const { stdout } = await working.catch(
    ({ killed, stderr }: { readonly killed: boolean; readonly stderr: string }) => {
      // Not its output, where the key may be.
      const late = killed ? `not within ${CHILD_MS_MAX} ms; ` : "";
      throw new Error(`the certificate could not be made: ${late}${stderr.slice(-STDERR_CHARS_MAX)}`);
    },
  );
  return JSON.parse(stdout) as MadeCertificate;
}

async function readFiles(paths: TlsIdentity): Promise<{ [file in keyof TlsIdentity]: string | null }> {
  return { certificate: await readIfThere(paths.certificate), key: await readIfThere(paths.key) };
}

/** Throws path_error for a link that leads nowhere: what it is to lead to may be there in a moment. */
async function readIfThere(path: string): Promise<string | null> {
  try {
    return textOf(await readFile(path));
  } catch (error) {
    if (error instanceof NotText) throw new AppError("path_error", { path, cause: error.message });
    if (errorCode(error) !== "ENOENT") throw error;
    if ((await lstat(path).catch(() => null)) === null) return null;
    throw new AppError("path_error", { path, cause: "it is a link to a file that is not there" });
  }
}
