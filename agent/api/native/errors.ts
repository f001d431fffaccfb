import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import type { NativeError } from "#shared/contract/native-api.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";

const STATUS_OVERRIDES: Partial<Record<ErrorKind, number>> = { path_error: 400, disk_full: 507 };

export function toNativeError(error: AppError): WireError {
  const body: NativeError = {
    error: { code: error.kind, message: error.message, facts: { ...error.facts } },
  };
  return { status: STATUS_OVERRIDES[error.kind] ?? HTTP_STATUS[classOf(error.kind)], body };
}

/** Formats errors on paths that no API owns. Adds Ganeti's error fields, which its clients expect on any path. */
export function toUnknownPathError(error: AppError): WireError {
  const { status, body, ...wire } = toNativeError(error);
  return {
    ...wire,
    status,
    body: { ...(body as NativeError), code: status, message: error.message, explain: "" },
  };
}
