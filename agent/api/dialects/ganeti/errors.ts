import { HTTP_STATUS, NOT_JSON, type RequestLine, type WireError } from "#agent/api/http/error-responses.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";

import { escapeHtml, toPythonJson } from "./python-json.ts";

const REALM = "Ganeti Remote API";

/** Ganeti's texts for each HTTP status. The phrase is the default error message. */
const STATUSES: Readonly<Record<number, readonly [phrase: string, explain: string]>> = {
  400: ["Bad Request", "Bad request syntax or unsupported method"],
  401: ["Unauthorized", "No permission -- see authorization schemes"],
  403: ["Forbidden", "Request forbidden -- authorization will not help"],
  404: ["Not Found", "Nothing matches the given URI"],
  409: ["Conflict", "Request conflict"],
  412: ["Precondition Failed", "Precondition in headers is false"],
  413: ["Request Entity Too Large", "Entity is too large"],
  415: ["Unsupported Media Type", "Entity body in unsupported format"],
  422: ["Unprocessable Entity", "Unable to process the contained instructions"],
  429: ["Too Many Requests", "Too many requests in a given amount of time"],
  500: ["Internal Server Error", "Server got itself in trouble"],
  501: ["Not Implemented", "Server does not support this operation"],
  502: ["Bad Gateway", "Invalid responses from another server/proxy"],
  503: ["Service Unavailable", "The server cannot process the request due to a high load"],
  504: ["Gateway Timeout", "The gateway server did not receive a timely response"],
};

/** Builds a `bad_request` error that keeps Ganeti's exact wording. */
export function badRequest(field: string, message: string): AppError {
  return new AppError("bad_request", { field, rule: message }, message);
}

export function unsupportedMedia(): AppError {
  return new AppError("bad_request", { field: MEDIA, rule: "must be application/json" });
}
const MEDIA = "Content-Type";

export function toGanetiError(error: AppError, request: RequestLine): WireError {
  const status = statusOf(error);
  const [phrase, explain] = STATUSES[status] ?? [String(status), ""];
  const message = escapeHtml(messageOf(error, request) ?? phrase);
  const headers = {
    "content-type": "application/json",
    ...(status === 401 ? { "www-authenticate": `Basic realm="${REALM}"` } : {}),
  };
  return { status, body: toPythonJson({ code: status, message, explain }), headers };
}

function statusOf(error: AppError): number {
  if (isKind(error, "method_not_allowed")) return 501;
  if (isKind(error, "bad_request") && error.facts.field === MEDIA) return 415;
  return HTTP_STATUS[classOf(error.kind)];
}

/** Returns the error message, or null where Ganeti sends only the status phrase. */
function messageOf(error: AppError, { method, path }: RequestLine): string | null {
  if (isKind(error, "method_not_allowed")) return `Method ${method} is unsupported for path ${path}`;
  if (isKind(error, "unauthenticated") || isKind(error, "not_found") || isKind(error, "instance_not_found"))
    return null;
  if (isKind(error, "forbidden") && (error.facts.needs === "write" || error.facts.needs === "ask"))
    return null;
  if (!isKind(error, "bad_request")) return error.message;
  if (error.facts.field === MEDIA) return null;
  // Match the invalid-JSON message by prefix: the position of the syntax error may follow.
  return error.facts.rule.startsWith(NOT_JSON.rule) ? "Unable to parse JSON data" : error.message;
}
