import type { AcmeFailure } from "#agent/ports/acme.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { isRecord } from "#shared/lib/json.ts";
import { ACME_REASON_CHARS_MAX } from "#shared/registry/limits.ts";

/** Let's Encrypt's longest limit is weekly. */
const RETRY_AFTER_MS_MAX = 7 * 86_400_000;

/** An error response of the CA. */
export class CaRefusal extends Error {
  readonly status: number;
  readonly retryAfter: number;
  /** See `problemTypeOf`. */
  readonly type: string | null;

  constructor(status: number, problem: unknown, retryAfter: number) {
    super(describeProblem(problem) ?? `the CA responded with HTTP ${status}`);
    this.status = status;
    this.retryAfter = retryAfter;
    this.type = problemTypeOf(problem);
  }

  /** Whether the CA would refuse the same request again. */
  get isFinal(): boolean {
    return this.status >= 400 && this.status < 500 && this.status !== 408 && this.status !== 429;
  }
}

/** Returns the last part of a problem's type, such as `rateLimited` (RFC 8555, section 6.7). */
export function problemTypeOf(problem: unknown): string | null {
  const type = isRecord(problem) ? problem["type"] : null;
  return typeof type === "string" ? type.slice(type.lastIndexOf(":") + 1) : null;
}

export function describeProblem(problem: unknown): string | null {
  const detail = isRecord(problem) ? problem["detail"] : null;
  const parts = [problemTypeOf(problem), detail].filter((part) => typeof part === "string");
  return parts.length === 0 ? null : `the CA reports ${parts.join(": ")}`;
}

/** Returns the time that a `Retry-After` header names, in seconds or as a date; 0 if it names none. */
export function parseRetryAfter(header: string | undefined, now: number): number {
  const at = /^\d+$/.test(header ?? "") ? now + Number(header) * 1000 : Date.parse(header ?? "");
  return at > now ? Math.min(at, now + RETRY_AFTER_MS_MAX) : 0;
}

/** The CA's text is untrusted, and goes into the registry, logs and terminals. */
export function failureOf(error: unknown, isFinal = false): AcmeFailure {
  const text = escapeControls(errorMessage(error).replaceAll(/\s+/g, " ").trim());
  const reason = text.length > ACME_REASON_CHARS_MAX ? `${text.slice(0, ACME_REASON_CHARS_MAX - 1)}…` : text;
  const retryAfter = error instanceof CaRefusal ? error.retryAfter : 0;
  return { reason: reason.toWellFormed(), retryAfter, isFinal };
}
