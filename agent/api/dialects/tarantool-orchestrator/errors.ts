import { HTTP_STATUS, type WireError } from "#agent/api/http/error-responses.ts";
import type { AppError } from "#shared/errors/app-error.ts";
import { classOf } from "#shared/errors/error-categories.ts";
import type { ErrorKind } from "#shared/errors/kinds.ts";

/**
 * `error.code` by error kind. The Orchestrator API reference has only names; these numbers are Muster's and are never
 * changed or reused. Below 100: request errors; 1xx: the reference's errors; 2xx: cluster; 3xx: bootstrap. Other kinds
 * permanently use 1000 plus the HTTP status.
 */
const CODES: Partial<Record<ErrorKind, number>> = {
  bad_request: 1,
  not_found: 2,
  method_not_allowed: 3,
  too_large: 4,
  unauthenticated: 5,
  forbidden: 6,
  too_many_attempts: 7,
  precondition_failed: 8,
  idempotency_key_reused: 9,
  overloaded: 10,
  limit_reached: 11,
  internal_error: 12,

  zone_exists: 101,
  zone_not_found: 102,
  zone_in_use: 103,
  zones_weights_error: 104,
  node_already_registered: 111,
  node_not_discovered: 112,
  node_not_registered: 113,
  node_in_use: 114,
  replicaset_exists: 121,
  replicaset_not_found: 122,
  replicaset_empty: 123,
  node_not_in_replicaset: 124,
  cfg_error: 131,

  not_in_cluster: 201,
  quorum_lost: 202,
  outcome_unknown: 203,
  index_not_reached: 204,
  request_expired: 205,
  unknown_command: 206,
  peer_unreachable: 207,
  peer_timeout: 208,
  peer_refused: 209,
  cluster_exists: 210,
  member_exists: 211,
  member_removed: 212,
  member_not_found: 213,
  member_name_exists: 214,
  change_refused: 215,
  disk_full: 216,
  member_has_rack: 217,
  user_exists: 221,
  user_not_found: 222,
  token_not_found: 223,

  bootstrap_in_progress: 301,
  already_in_cluster: 302,
  config_error: 303,
  connect_error: 304,
  access_denied: 305,
  invalid_license: 306,
  repair_required: 307,
  insufficient_node_memory: 308,
  insufficient_node_flash: 309,
  time_not_sync: 310,
  rack_id_required: 311,
  socket_directory_mismatch: 312,
  node_config_mismatch: 313,
  path_error: 314,
};

const STATUS_CODES_FROM = 1000;

/**
 * Builds the error envelope. `message` is the error name from the reference's "Potential errors"; the human-readable
 * `details` is a Muster extension.
 */
export function toOrchestratorError(error: AppError): WireError {
  const status = HTTP_STATUS[classOf(error.kind)];
  const code = CODES[error.kind] ?? STATUS_CODES_FROM + status;
  const body = { error: { code, message: error.kind, details: error.message }, data: {}, status: false };
  return { status, body };
}
