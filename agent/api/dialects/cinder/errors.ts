import { STATUS_MESSAGES } from "#agent/api/openstack/status-messages.ts";
import { MicroversionError, versionText } from "#agent/api/openstack/microversions.ts";
import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import { type AppError, isKind } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";

import { VOLUME } from "./microversions.ts";

/** Top-level key of the error body, by HTTP status. Other statuses use `computeFault`. */
const FAULTS: Readonly<Record<number, string>> = {
  400: "badRequest",
  401: "unauthorized",
  403: "forbidden",
  404: "itemNotFound",
  405: "badMethod",
  409: "conflictingRequest",
  413: "overLimit",
  429: "overLimit",
  503: "serviceUnavailable",
};

const NOT_ACCEPTABLE = 406;

export function toCinderError(error: AppError): WireError {
  const isUnsupported = error instanceof MicroversionError && error.reason === "unsupported";
  const status = isUnsupported ? NOT_ACCEPTABLE : HTTP_STATUS[classOf(error.kind)];
  const fault = FAULTS[status] ?? "computeFault";
  return { status, body: { [fault]: { code: status, message: messageOf(error) } } };
}

function messageOf(error: AppError): string {
  if (error instanceof MicroversionError) return versionMessage(error);
  if (isKind(error, "unauthenticated")) {
    return "Authentication is required: send a muster user name and password with HTTP Basic (--os-auth-type http_basic), or a login token issued by this cluster.";
  }
  if (isKind(error, "bad_request") && error.facts.field === "body") return "Malformed request body";
  return error.message;
}

function versionMessage({ reason, requested }: MicroversionError): string {
  const [min, max] = [VOLUME.min, VOLUME.max].map(versionText);
  switch (reason) {
    case "unsupported":
      return `Version ${requested} is not supported by the API. Minimum is ${min} and maximum is ${max}.`;
    case "malformed":
      return `API Version String ${requested} is of invalid format. Must be of format MajorNum.MinorNum.`;
    case "not_named":
      return STATUS_MESSAGES[400];
  }
}
