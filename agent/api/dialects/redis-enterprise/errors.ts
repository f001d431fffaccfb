import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import { AnyObject, described, object, Text } from "#agent/api/openapi/operation.ts";
import { isBootstrapError } from "#shared/cluster/bootstrap/error-codes.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";
import type { BadField, ErrorFacts, ErrorKind } from "#shared/errors/kinds.ts";

/** Redis Enterprise's status for a well-formed request that cannot be fulfilled. */
export const NOT_ACCEPTABLE = 406;

const STATUS_OF_CLASS = { ...HTTP_STATUS, unmet_condition: NOT_ACCEPTABLE };

/** Error kinds with their own HTTP status, per the "Error codes" table of the bootstrap API reference. */
const STATUS_OVERRIDES: Partial<Record<ErrorKind, number>> = {
  connect_error: NOT_ACCEPTABLE,
  access_denied: NOT_ACCEPTABLE,
  invalid_license: NOT_ACCEPTABLE,
  rack_id_required: NOT_ACCEPTABLE,
};

/**
 * `error_code` of the kinds that this API names differently; Redis Enterprise publishes none for most others. A bad
 * body is a `config_error`, for which its reference gives "bad JSON" as an example.
 */
const CODES: Partial<Record<ErrorKind, string>> = {
  bad_request: "config_error",
  member_not_found: "node_not_found",
  member_has_rack: "node_already_has_rack_id",
  user_exists: "email_already_exists",
};

/** Error codes with status 406, taken from Redis Enterprise or named in its style. */
const NOT_ACCEPTABLE_CODES = [
  "node_not_offline",
  "cluster_name_fixed",
  "invalid_certificate",
  "setting_not_supported",
  "email_fixed",
  "role_not_supported",
  "auth_method_not_supported",
  "one_password_only",
  "cannot_delete_last_password",
  "action_not_supported",
  "unknown_object",
  "missing_db_name",
  "missing_memory_size",
  "missing_module",
  "port_unavailable",
  "invalid_sharding",
  "invalid_oss_cluster_configuration",
  "redis_acl_unsupported",
  "invalid_data_persistence",
  "not_rack_aware",
  "rack_awareness_violation",
  "invalid_replication",
  "replication_size_violation",
  "insufficient_resources",
  "crdt_not_supported",
  "bigstore_not_supported",
  "type_not_supported",
  "replica_of_not_supported",
  "tls_not_supported",
  "bdb_not_active",
] as const;
export type NotAcceptableCode = (typeof NOT_ACCEPTABLE_CODES)[number];

/** Error codes specific to this API with a status other than 406. */
const OTHER_CODES = {
  db_not_found: 404,
  uid_exists: 409,
  db_name_exists: 409,
  busy: 409,
  not_supported: 501,
  no_quorum: 503,
  bdb_unavailable: 503,
  bdb_endpoint_unavailable: 503,
} as const;
type OtherCode = keyof typeof OTHER_CODES;

export const REDIS_ERROR_CODES: readonly (readonly [code: string, status: number])[] = [
  ...NOT_ACCEPTABLE_CODES.map((code) => [code, NOT_ACCEPTABLE] as const),
  ...Object.entries(OTHER_CODES),
];

export const ErrorBody = object(
  {
    error_code: described(Text, "A stable name, such as `config_error`, `node_not_found` or `quorum_lost`."),
    description: described(Text, "A human-readable message."),
  },
  {
    error_details: described(AnyObject, "Contains `message`, plus `field` and `rule` if a field is invalid."),
  },
);

export class RedisApiError<K extends ErrorKind = ErrorKind> extends AppError<K> {
  readonly code: NotAcceptableCode | OtherCode;

  constructor(code: NotAcceptableCode | OtherCode, kind: K, facts: ErrorFacts[K], message?: string) {
    super(kind, facts, message);
    this.code = code;
  }

  get status(): number {
    return Object.hasOwn(OTHER_CODES, this.code) ? OTHER_CODES[this.code as OtherCode] : NOT_ACCEPTABLE;
  }
}

export class NotAcceptable extends RedisApiError<"bad_request"> {
  constructor(code: NotAcceptableCode, facts: BadField) {
    super(code, "bad_request", facts);
  }
}

export function unavailable(code: OtherCode, what: string, why: string): Error {
  return new RedisApiError(code, "overloaded", { what }, `${what} ${why}`);
}

/**
 * Builds the Redis Enterprise error body. `error_code` is top-level for `jq -r .error_code`; `error_details` holds the
 * invalid field or the details of a bootstrap error.
 */
export function toRedisError(error: AppError): WireError {
  const { kind } = error;
  const [status, code] =
    error instanceof RedisApiError
      ? [error.status, error.code]
      : [STATUS_OVERRIDES[kind] ?? STATUS_OF_CLASS[classOf(kind)], CODES[kind] ?? kind];
  const facts = error.facts as { readonly field?: string };
  const known = facts.field !== undefined || isBootstrapError(kind);
  const details = known ? { error_details: { ...facts, message: error.message } } : {};
  return { status, body: { error_code: code, description: error.message, ...details } };
}
