import { BOOTSTRAP_ERROR_CODES, type BootstrapErrorCode, type BootstrapFailure } from "./state-machine.ts";
import { isKind, type AppError } from "#shared/errors/app-error.ts";
import { classOf, type ErrorClass } from "#shared/errors/error-categories.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";

/** Maps each error class to a code from the bootstrap API's "Error codes" table. */
const CODES = {
  bad_input: "config_error",
  too_large: "config_error",

  unavailable: "connect_error",
  peer_failure: "connect_error",
  timeout: "connect_error",

  unauthenticated: "access_denied",
  forbidden: "access_denied",
  too_many_attempts: "access_denied",

  not_found: "internal_error",
  method_not_allowed: "internal_error",
  exists: "internal_error",
  in_use: "internal_error",
  conflict: "internal_error",
  unmet_condition: "internal_error",
  precondition_failed: "internal_error",
  idempotency_key_reused: "internal_error",
  internal_error: "internal_error",
} as const satisfies Record<ErrorClass, BootstrapErrorCode>;

/** Error kinds whose bootstrap code differs from that of their class. */
const EXCEPTIONS: Partial<Record<ErrorKind, BootstrapErrorCode>> = {
  member_name_exists: "config_error",
  zone_exists: "config_error",
  zone_not_found: "config_error",
  member_removed: "access_denied",
  unknown_command: "node_config_mismatch",
  upgrade_required: "node_config_mismatch",
};

export function isBootstrapError(kind: ErrorKind): kind is BootstrapErrorCode {
  return (BOOTSTRAP_ERROR_CODES as readonly string[]).includes(kind);
}

function codeOf(kind: ErrorKind): BootstrapErrorCode {
  return isBootstrapError(kind) ? kind : (EXCEPTIONS[kind] ?? CODES[classOf(kind)]);
}

export function toFailure(error: AppError): BootstrapFailure {
  const code = codeOf(error.kind);
  if (!isKind(error, "member_name_exists"))
    return { code, details: { ...error.facts, message: error.message } };
  // The registry's error does not name the offending request field, so add it.
  const field = "node.identity.name";
  const rule = `another member is already called ${error.facts.name}; choose a different name for this host`;
  return { code, details: { ...error.facts, field, rule, message: `${field}: ${rule}` } };
}

/** Returns whether retrying a failed bootstrap, possibly at another agent, may succeed without an operator. */
export function isTransientFailure(failure: BootstrapFailure): boolean {
  return failure.code === "connect_error";
}
