import type { FastifyRequest } from "fastify";

import type { IndexStamps } from "#agent/api/qualified-log-indexes.ts";
import type { Target } from "#agent/api/ports.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { Expectation } from "#shared/registry/command-envelope.ts";

// Conditional requests (RFC 9110, section 13). ETags are strong, since a version's body is the same on all agents. A
// tag names the version of a write's target. If the response shows more than the target, a dot and a version or hash
// of the rest follow; a write's If-Match ignores that suffix.

/** An entity tag (RFC 9110, section 8.8.3). */
const TAG = /^(W\/)?"([\x21\x23-\x7e]*)"$/;

const SUFFIX = /\.\w+"$/;

/** The ETag of a response that last changed at the log index `version`; null outside a cluster. */
export function entityTag(
  history: IndexStamps,
  version: number | null,
  targetVersion: number | null = null,
): string | null {
  const stamp = version === null ? null : history.stamp(targetVersion ?? version);
  if (stamp === null) return null;
  return targetVersion === null ? `"${stamp}"` : `"${stamp}.${version}"`;
}

export function hasSuffixedMatch({ headers }: FastifyRequest): boolean {
  return SUFFIX.test(headers["if-match"] ?? "");
}

export function isNotModified(request: FastifyRequest, tag: string): boolean {
  const header = request.headers["if-none-match"];
  if (header === undefined) return false;
  return header.trim() === "*" || parseTags("If-None-Match", header).some(({ text }) => text === tag);
}

export function requireMatch(request: FastifyRequest, tag: string): void {
  const header = request.headers["if-match"];
  if (header === undefined || header.trim() === "*") return;
  const matches = (text: string): boolean => text === tag || text.replace(SUFFIX, '"') === tag;
  if (!parseTags("If-Match", header).some(({ text, weak }) => !weak && matches(text)))
    throw failed(request.originalUrl);
}

/**
 * Converts a write's If-Match to an expected version for `Registry.submit`. Undefined without the header or for `*`,
 * since a missing target fails first anyway (RFC 9110, section 13.2.1). Throws `bad_request` for a malformed or
 * inapplicable header, `precondition_failed` for a tag that cannot match.
 */
export function expectationOf(
  request: FastifyRequest,
  history: IndexStamps,
  target: Target | null,
): Expectation | undefined {
  if (request.headers["if-none-match"] !== undefined) {
    throw bad("If-None-Match", "is supported only on reads; repeat the request without this header");
  }
  const header = request.headers["if-match"];
  if (header === undefined) return undefined;
  if (target === null) throw bad("If-Match", "is not supported for this resource; omit the header");
  if (header.trim() === "*") return undefined;
  const [tag, ...others] = parseTags("If-Match", header);
  if (tag === undefined || others.length > 0) throw bad("If-Match", "must be one entity tag, or *");
  const version = tag.weak ? null : history.indexOf(tag.opaque);
  // An id too long for the `Expectation` schema cannot belong to any record.
  const expectation = version === null ? null : validOrNull(Expectation, { ...target, version });
  if (expectation === null) throw preconditionFailed(target);
  return expectation;
}

interface Tag {
  readonly weak: boolean;
  readonly opaque: string;
  /** The quoted ETag without the `W/` prefix. */
  readonly text: string;
}

/** Parses an ETag list. It cannot be split at commas, which tags may contain. */
function parseTags(field: string, header: string): Tag[] {
  const parts = header.match(/(?:W\/)?"[^"]*"|[^\s,]+/g) ?? [];
  return parts.map((part) => {
    const found = TAG.exec(part);
    if (found === null) throw bad(field, 'must be entity tags in double quotes, such as "TAG", or *');
    const opaque = found[2] ?? "";
    return { weak: found[1] !== undefined, opaque, text: `"${opaque}"` };
  });
}

export function preconditionFailed({ topic, id }: Target): AppError {
  return failed(`${topic} ${id}`.trimEnd());
}

function bad(field: string, rule: string): AppError {
  return new AppError("bad_request", { field, rule });
}

function failed(what: string): AppError {
  return new AppError("precondition_failed", { what });
}
