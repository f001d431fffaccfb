import type { BootstrapErrorCode } from "#shared/cluster/bootstrap/state-machine.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";

/** The statuses and codes that clients see for one error, in each API and in a failed bootstrap. */
type ErrorCodes = readonly [
  nativeStatus: number,
  orchestratorStatus: number,
  orchestratorCode: number,
  redisStatus: number,
  redisCode: string,
  bootstrapCode: BootstrapErrorCode,
];

/**
 * Error statuses and codes guaranteed to clients. Rows must never change. A new error kind needs no row, because its
 * class determines its codes.
 */
export const STABLE_ERROR_CODES = {
  bad_request: [400, 400, 1, 400, "config_error", "config_error"],
  not_found: [404, 404, 2, 404, "not_found", "internal_error"],
  method_not_allowed: [405, 405, 3, 405, "method_not_allowed", "internal_error"],
  too_large: [413, 413, 4, 413, "too_large", "config_error"],
  unauthenticated: [401, 401, 5, 401, "unauthenticated", "access_denied"],
  forbidden: [403, 403, 6, 403, "forbidden", "access_denied"],
  too_many_attempts: [429, 429, 7, 429, "too_many_attempts", "access_denied"],
  precondition_failed: [412, 412, 8, 412, "precondition_failed", "internal_error"],
  idempotency_key_reused: [422, 422, 9, 422, "idempotency_key_reused", "internal_error"],
  overloaded: [503, 503, 10, 503, "overloaded", "connect_error"],
  limit_reached: [409, 409, 11, 409, "limit_reached", "internal_error"],
  internal_error: [500, 500, 12, 500, "internal_error", "internal_error"],

  zone_exists: [409, 409, 101, 409, "zone_exists", "config_error"],
  zone_not_found: [404, 404, 102, 404, "zone_not_found", "config_error"],
  zone_in_use: [409, 409, 103, 409, "zone_in_use", "internal_error"],
  zones_weights_error: [400, 400, 104, 400, "zones_weights_error", "config_error"],
  node_already_registered: [409, 409, 111, 409, "node_already_registered", "internal_error"],
  node_not_discovered: [404, 404, 112, 404, "node_not_discovered", "internal_error"],
  node_not_registered: [404, 404, 113, 404, "node_not_registered", "internal_error"],
  node_in_use: [409, 409, 114, 409, "node_in_use", "internal_error"],

  not_in_cluster: [503, 503, 201, 503, "not_in_cluster", "connect_error"],
  quorum_lost: [503, 503, 202, 503, "quorum_lost", "connect_error"],
  outcome_unknown: [504, 504, 203, 504, "outcome_unknown", "connect_error"],
  index_not_reached: [503, 503, 204, 503, "index_not_reached", "connect_error"],
  request_expired: [409, 409, 205, 409, "request_expired", "internal_error"],
  unknown_command: [503, 503, 206, 503, "unknown_command", "node_config_mismatch"],
  peer_unreachable: [503, 503, 207, 503, "peer_unreachable", "connect_error"],
  peer_timeout: [504, 504, 208, 504, "peer_timeout", "connect_error"],
  peer_refused: [502, 502, 209, 502, "peer_refused", "connect_error"],
  cluster_exists: [409, 409, 210, 409, "cluster_exists", "internal_error"],
  member_exists: [409, 409, 211, 409, "member_exists", "internal_error"],
  member_removed: [409, 409, 212, 409, "member_removed", "access_denied"],
  member_not_found: [404, 404, 213, 404, "node_not_found", "internal_error"],
  member_name_exists: [409, 409, 214, 409, "member_name_exists", "config_error"],
  change_refused: [409, 409, 215, 406, "change_refused", "internal_error"],
  disk_full: [507, 503, 216, 503, "disk_full", "connect_error"],
  member_has_rack: [409, 409, 217, 406, "node_already_has_rack_id", "internal_error"],
  user_exists: [409, 409, 221, 409, "email_already_exists", "internal_error"],
  user_not_found: [404, 404, 222, 404, "user_not_found", "internal_error"],
  token_not_found: [404, 404, 223, 404, "token_not_found", "internal_error"],

  bootstrap_in_progress: [409, 409, 301, 409, "bootstrap_in_progress", "internal_error"],
  already_in_cluster: [409, 409, 302, 409, "already_in_cluster", "internal_error"],
  config_error: [400, 400, 303, 400, "config_error", "config_error"],
  connect_error: [502, 502, 304, 406, "connect_error", "connect_error"],
  access_denied: [403, 403, 305, 406, "access_denied", "access_denied"],
  invalid_license: [400, 400, 306, 406, "invalid_license", "invalid_license"],
  repair_required: [409, 409, 307, 406, "repair_required", "repair_required"],
  insufficient_node_memory: [409, 409, 308, 406, "insufficient_node_memory", "insufficient_node_memory"],
  insufficient_node_flash: [409, 409, 309, 406, "insufficient_node_flash", "insufficient_node_flash"],
  time_not_sync: [409, 409, 310, 406, "time_not_sync", "time_not_sync"],
  rack_id_required: [400, 400, 311, 406, "rack_id_required", "rack_id_required"],
  socket_directory_mismatch: [409, 409, 312, 406, "socket_directory_mismatch", "socket_directory_mismatch"],
  node_config_mismatch: [409, 409, 313, 406, "node_config_mismatch", "node_config_mismatch"],
  path_error: [400, 409, 314, 406, "path_error", "path_error"],
} as const satisfies Partial<Record<ErrorKind, ErrorCodes>>;
