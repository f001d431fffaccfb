import { epochMs, type EpochMs } from "#shared/lib/time.ts";

const DAY_MS = 86_400_000;
/** Ten years and a day. An agent tells by it which certificates are of its own making: nobody else's are valid for just as long. */
const VALID_MS = 3654 * DAY_MS;
/** One that the cluster's authority issues, and the part of that time after which it is renewed; the authority's own. */
const ISSUED_MS = 91 * DAY_MS;
const RENEWED_AFTER = 2 / 3;
const AUTHORITY_MS = 2 * VALID_MS;
/** When Node 24 came out, 2025-05-06. A clock that says less is wrong: some hosts start in 1970, and are set later. */
const EARLIEST_MS = 1_746_489_600_000;

export interface Validity {
  readonly notBefore: EpochMs;
  readonly notAfter: EpochMs;
}

/** The certificate that an agent's API shows. */
export interface ApiCertificate extends Validity {
  /** Signed by its own key, which is of the kind that agents make. */
  readonly selfSigned: boolean;
  /** It is for every name and address under which the configuration lets the API be called. */
  readonly complete: boolean;
  /** It says that an agent has made it which knows authorities. Left out: it does not. */
  readonly marked?: boolean;
}

/** The cluster's authority, as far as this agent can use it. */
export interface Issuing {
  /** See Authority. */
  readonly forAll: boolean;
  /** It has issued the certificate, and that is for all addresses of the host. */
  readonly hasIssued: boolean;
}

/** Of a certificate that an agent makes now. It begins a day back, for callers whose clocks are behind. */
export function validityFrom(now: EpochMs, forMs = VALID_MS): Validity {
  const notBefore = epochMs(Math.max(now, EARLIEST_MS) - DAY_MS);
  return { notBefore, notAfter: epochMs(notBefore + forMs) };
}

export const issuedValidityFrom = (now: EpochMs): Validity => validityFrom(now, ISSUED_MS);
export const authorityValidityFrom = (now: EpochMs): Validity => validityFrom(now, AUTHORITY_MS);

/** Whether an agent has made it, and may make another in its place. */
export function isOwn({ selfSigned, marked = false, notBefore, notAfter }: ApiCertificate): boolean {
  return notAfter - notBefore === (marked && !selfSigned ? ISSUED_MS : selfSigned ? VALID_MS : NaN);
}

/** `agent` signed it itself; so did an `older` one, which knew of no authorities. */
export type Maker = "operator" | "authority" | "agent" | "older";

export function makerOf(certificate: ApiCertificate): Maker {
  if (!isOwn(certificate)) return "operator";
  if (!certificate.selfSigned) return "authority";
  return certificate.marked === true ? "agent" : "older";
}

/** Whether the authority is to issue this agent's certificates. Clients may trust an older one of its own, and nothing else: that stays until an operator says so. */
export function isIssuedFor(certificate: ApiCertificate, { forAll }: Pick<Issuing, "forAll">): boolean {
  return isOwn(certificate) && (certificate.marked === true || forAll);
}

/** Whether it issues one now. */
export function isToIssue(certificate: ApiCertificate, { hasIssued }: Issuing, now: EpochMs): boolean {
  const { notBefore, notAfter } = certificate;
  const isOld = now >= EARLIEST_MS && now > notBefore + (notAfter - notBefore) * RENEWED_AFTER;
  return !hasIssued || isOld || isToRenew(certificate, now);
}

/**
 * Whether the agent makes another in its place: when it is its own, and over, made by a wrong clock, or for other addresses. While the
 * clock is wrong nothing can be said of the time.
 */
export function isToRenew(certificate: ApiCertificate, now: EpochMs): boolean {
  if (!isOwn(certificate)) return false;
  return !certificate.complete || (now >= EARLIEST_MS && validityAt(certificate, now) !== "valid");
}

export function validityAt(
  { notBefore, notAfter }: Validity,
  now: EpochMs,
): "valid" | "expired" | "not valid yet" {
  if (now > notAfter) return "expired";
  return now < notBefore ? "not valid yet" : "valid";
}
