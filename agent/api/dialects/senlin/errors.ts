import { MicroversionError, versionText } from "#agent/api/openstack/microversions.ts";
import { STATUS_MESSAGES } from "#agent/api/openstack/status-messages.ts";
import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";

import { CLUSTERING } from "./microversions.ts";

/** Maps Senlin error types to Muster error kinds. */
const TYPES = {
  BadRequest: "bad_request",
  HTTPBadRequest: "bad_request",
  InvalidSpec: "bad_request",
  MultipleChoices: "bad_request",
  MethodVersionNotFound: "bad_request",
  Forbidden: "forbidden",
  ResourceNotFound: "not_found",
  PolicyBindingNotFound: "not_found",
  ActionConflict: "elastic_refused",
  ActionCooldown: "elastic_refused",
  ActionInProgress: "elastic_refused",
  ActionImmutable: "elastic_refused",
  ResourceIsLocked: "elastic_refused",
  ResourceInUse: "elastic_refused",
  FeatureNotSupported: "elastic_refused",
} as const;
type ErrorType = keyof typeof TYPES;

class TypedError extends AppError {
  readonly type: ErrorType;
  readonly retryAfterS: number | null;

  constructor(type: ErrorType, message: string, retryAfterS: number | null) {
    const facts = { field: "request", rule: message, what: message, needs: "write", reason: message };
    super(TYPES[type], facts, message);
    this.type = type;
    this.retryAfterS = retryAfterS;
  }
}

export function senlinError(type: ErrorType, message: string, retryAfterS: number | null = null): AppError {
  return new TypedError(type, message, retryAfterS);
}

export function badRequest(message: string): AppError {
  return senlinError("BadRequest", message);
}

export function malformed(message: string): AppError {
  return senlinError("HTTPBadRequest", message);
}

/** An unknown path or unsupported method. */
export class RouteNotFound extends AppError<"not_found"> {
  constructor(url: string) {
    super("not_found", { what: url }, STATUS_MESSAGES[404]);
  }
}

const STATUSES: Readonly<Record<number, readonly [title: string, explanation: string]>> = {
  400: ["Bad Request", STATUS_MESSAGES[400]],
  401: [
    "Unauthorized",
    "This server could not verify that you are authorized to access the document you requested.",
  ],
  403: ["Forbidden", "Access was denied to this resource."],
  404: ["Not Found", STATUS_MESSAGES[404]],
  406: ["Not Acceptable", STATUS_MESSAGES[400]],
  409: ["Conflict", "There was a conflict when trying to complete your request."],
  500: [
    "Internal Server Error",
    "The server has either erred or is incapable of performing the requested operation.",
  ],
  503: ["Service Unavailable", "The server is currently unavailable. Please try again at a later time."],
};

export function toSenlinError(error: AppError): WireError {
  const isUnsupported = error instanceof MicroversionError && error.reason === "unsupported";
  const code = isUnsupported ? 406 : HTTP_STATUS[classOf(error.kind)];
  const [title, explanation] = STATUSES[code] ?? [String(code), "The request could not be carried out."];
  if (error instanceof RouteNotFound)
    return { status: code, body: { message: error.message, code: `${code} ${title}`, title } };
  const message = messageOf(error);
  const retry = error instanceof TypedError ? error.retryAfterS : null;
  return {
    status: code,
    body: { code, title, explanation, error: { code, message, type: typeOf(error, code) } },
    ...(retry === null ? {} : { headers: { "retry-after": String(retry) } }),
  };
}

const BY_STATUS: Readonly<Record<number, string>> = {
  400: "BadRequest",
  401: "Unauthorized",
  403: "Forbidden",
  404: "ResourceNotFound",
  409: "ResourceInUse",
  500: "InternalError",
};

function typeOf(error: AppError, code: number): string {
  if (error instanceof TypedError) return error.type;
  if (error instanceof MicroversionError)
    return error.reason === "unsupported" ? "InvalidGlobalAPIVersion" : "HTTPBadRequest";
  return BY_STATUS[code] ?? "ServiceUnavailable";
}

function messageOf(error: AppError): string {
  if (error instanceof MicroversionError) {
    if (error.reason === "malformed")
      return `API Version String '${error.requested}' is of invalid format. It must be of format 'major.minor'.`;
    if (error.reason === "not_named") return STATUS_MESSAGES[400];
    const [min, max] = [CLUSTERING.min, CLUSTERING.max].map(versionText);
    return `Version '${error.requested}' is not supported by the API. Minimum is '${min}' and maximum is '${max}'.`;
  }
  if (isKind(error, "unauthenticated"))
    return "Authentication is required: send a muster user name and password with HTTP Basic (--os-auth-type http_basic).";
  if (error instanceof TypedError) return error.message;
  if (isKind(error, "forbidden")) return "You are not authorized to complete this operation.";
  return error.message;
}
