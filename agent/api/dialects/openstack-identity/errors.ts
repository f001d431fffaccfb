import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import { type AppError, isKind } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";

const TITLES: Readonly<Record<number, string>> = {
  400: "Bad Request",
  401: "Unauthorized",
  403: "Forbidden",
  404: "Not Found",
  429: "Too Many Requests",
  503: "Service Unavailable",
};

export function toIdentityError(error: AppError): WireError {
  const code = HTTP_STATUS[classOf(error.kind)];
  const message = isKind(error, "unauthenticated")
    ? "The request you have made requires authentication."
    : error.message;
  return { status: code, body: { error: { code, title: TITLES[code] ?? "Error", message } } };
}
