import { randomUUID } from "node:crypto";

import type { FastifyError, FastifyInstance, FastifyReply, FastifyRequest } from "fastify";

import type { Gate } from "./access-control.ts";
import { SESSION_HEADER } from "#agent/api/auth/browser-sessions.ts";
import { DryRunEnded, sendLosses } from "./dry-run.ts";
import { pathOf } from "./request-log.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { ErrorClass } from "#shared/errors/error-categories.ts";
import type { BadField } from "#shared/errors/kinds.ts";
import { WHY_NOT_IN_GROUPS } from "#shared/contract/manifest-fields.ts";
import { SET_NAME } from "#shared/registry/limits.ts";

/** An error response in one API's format. */
export interface WireError {
  readonly status: number;
  readonly body: unknown;
  readonly headers?: Readonly<Record<string, string>>;
}

/** The request's method and path, for APIs that echo them in errors. */
export interface RequestLine {
  readonly method: string;
  /** The original path, without the query. */
  readonly path: string;
}

export type ErrorFormatter = (error: AppError, request: RequestLine) => WireError;

/** Default HTTP status per error class (RFC 9110, section 15; RFC 6585, section 4). APIs may override it. */
export const HTTP_STATUS = {
  bad_input: 400,
  unauthenticated: 401,
  forbidden: 403,
  not_found: 404,
  method_not_allowed: 405,
  exists: 409,
  in_use: 409,
  conflict: 409,
  unmet_condition: 409,
  precondition_failed: 412,
  too_large: 413,
  idempotency_key_reused: 422,
  too_many_attempts: 429,
  internal_error: 500,
  peer_failure: 502,
  unavailable: 503,
  timeout: 504,
} as const satisfies Record<ErrorClass, number>;

/** Path prefixes that use an API's error format even when no route matches. */
export interface OwnedPaths {
  /** Prefixes without a trailing slash; each covers itself and all paths below. */
  readonly paths: readonly string[];
  /** Access check that runs before a 404 is returned. Default: none. */
  readonly unknown?: Gate;
  /** Whether a request without credentials gets 401 before any other error. Default: false. */
  readonly loginFirst?: boolean;
}

interface ErrorFormat {
  readonly path: string;
  readonly toWire: ErrorFormatter;
  readonly unknown: Gate | null;
  readonly loginFirst: boolean;
}

declare module "fastify" {
  interface FastifyInstance {
    errorForms?: ErrorFormats;
  }
}

/** Selects the error format for an unmatched path by longest prefix. */
export class ErrorFormats {
  readonly #formats: ErrorFormat[] = [];

  add(toWire: ErrorFormatter, { paths, unknown, loginFirst = false }: OwnedPaths): void {
    for (const path of paths) this.#formats.push({ path, toWire, unknown: unknown ?? null, loginFirst });
    this.#formats.sort((a, b) => b.path.length - a.path.length);
  }

  /** Returns the error format for a URL path, which must not include the query. */
  of(path: string): ErrorFormat | undefined {
    return this.#formats.find((format) => path === format.path || path.startsWith(`${format.path}/`));
  }
}

/**
 * Sets the error format for a plugin's routes. Call once, before registering them. `own` also applies it to unmatched
 * requests (404, 405, malformed URLs) under those paths.
 */
export function registerErrorFormat(app: FastifyInstance, toWire: ErrorFormatter, own?: OwnedPaths): void {
  if (own !== undefined) app.errorForms?.add(toWire, own);
  app.setErrorHandler<FastifyError>((error, request, reply) => sendError(request, reply, toWire, error));
}

/** Sends an error in an API's format. Unexpected errors are logged with their stack and an incident id. */
export function sendError(
  request: FastifyRequest,
  reply: FastifyReply,
  toWire: ErrorFormatter,
  error: unknown,
): FastifyReply {
  if (error instanceof DryRunEnded) return sendLosses(reply, error.report);
  const known = toAppError(error, request);
  const incident = randomUUID();
  // An error caused by a client disconnect is not a bug, so it is not logged.
  if (known === null && !request.raw.socket.destroyed)
    request.log.error({ err: error, incident }, "request failed");
  const appError = known ?? new AppError("internal_error", { incident });
  if (isKind(appError, "unauthenticated") || isKind(appError, "too_many_attempts"))
    request.server.accessAudit.loginRefused(request);
  const wire = toWire(appError, { method: request.method, path: pathOf(request.originalUrl) });
  reply.code(wire.status).headers({ ...standardHeaders(appError, wire.status), ...wire.headers });
  // A Basic challenge would open the browser's own login dialog.
  if (wire.status === 401 && SESSION_HEADER in request.headers)
    reply.header("www-authenticate", 'Session realm="muster"');
  return reply.send(wire.body);
}

export const NOT_JSON: BadField = { field: "body", rule: "must be valid JSON" };

/** Default Retry-After; about the duration of a leader election. */
const RETRY_AFTER_S = 1;

/** Returns Allow, Retry-After or WWW-Authenticate as needed (RFC 9110, sections 10.2.1, 10.2.3, 11.6.1). */
function standardHeaders(error: AppError, status: number): Record<string, string> {
  if (status === 401) return { "www-authenticate": 'Basic realm="muster", charset="UTF-8"' };
  if (isKind(error, "method_not_allowed")) return { allow: error.facts.allowed.join(", ") };
  if (isKind(error, "too_many_attempts")) return { "retry-after": String(error.facts.retry_after_s) };
  if (status === 503) return { "retry-after": String(RETRY_AFTER_S) };
  return {};
}

/** Converts client errors to `AppError`. Returns null for unexpected server errors. */
function toAppError(error: unknown, request: FastifyRequest): AppError | null {
  if (error instanceof AppError) return error;
  if (!(error instanceof Error)) return null;
  const { validation, validationContext, code, statusCode } = error as FastifyError;
  if (validation !== undefined) return new AppError("bad_request", badField(validation, validationContext));
  if (code === "FST_ERR_CTP_BODY_TOO_LARGE") {
    return new AppError("too_large", { what: "the body", limit_bytes: request.routeOptions.bodyLimit });
  }
  if (code === "FST_ERR_CTP_INVALID_JSON_BODY" || code === "FST_ERR_CTP_EMPTY_JSON_BODY") {
    return new AppError("bad_request", NOT_JSON);
  }
  if (code?.startsWith("FST_ERR_") && statusCode !== undefined && statusCode >= 400 && statusCode < 500) {
    return new AppError("bad_request", { field: "request", rule: error.message });
  }
  return null;
}

/** Converts a validation failure to a field path (`cluster.nodes.0`) and a readable rule. */
function badField(
  validation: NonNullable<FastifyError["validation"]>,
  context: FastifyError["validationContext"],
): BadField {
  // A union fails once per alternative; the deepest error belongs to the intended one, which is never null.
  const [first] = validation.toSorted(
    (a, b) => depthOf(b) - depthOf(a) || Number(expectsNull(a)) - Number(expectsNull(b)),
  );
  if (first === undefined) return { field: context ?? "request", rule: "is not valid" };
  const missing = first.params["missingProperty"] ?? first.params["additionalProperty"];
  const steps = first.instancePath.split("/").slice(1).map(unescapePointer);
  if (typeof missing === "string") steps.push(missing);
  const field = steps.length === 0 ? (context ?? "request") : steps.join(".");
  return { field, rule: ruleOf(first, validation) };
}

/** Unescapes one segment of a JSON Pointer (RFC 6901, section 4). */
function unescapePointer(step: string): string {
  return step.replaceAll("~1", "/").replaceAll("~0", "~");
}

type Violation = NonNullable<FastifyError["validation"]>[number];

function depthOf({ instancePath }: Violation): number {
  return instancePath.split("/").length;
}

function expectsNull({ params }: Violation): boolean {
  return params["type"] === "null";
}

function ruleOf(first: Violation, all: readonly Violation[]): string {
  if (first.keyword === "required") return "is required";
  if (first.keyword === "additionalProperties") return "is not a known field";
  const reason = first.keyword === "not" && WHY_NOT_IN_GROUPS.get(first.instancePath.slice(1));
  if (reason) return `must be omitted, because ${reason}`;
  if (first.params["pattern"] === SET_NAME)
    return "must be 1 to 63 letters, digits, dots, dashes or underscores, and start with a letter or digit";
  const allowed = first.params["allowedValues"];
  if (Array.isArray(allowed)) return `must be one of ${allowed.join(", ")}`;
  const alike = all.filter((error) => error.instancePath === first.instancePath && error.keyword !== "anyOf");
  return [...new Set(alike.map((error) => error.message ?? "is not valid"))].join(" or ");
}
