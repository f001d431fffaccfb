import type { ErrorKind } from "./kinds.ts";

/**
 * Broad category of an error. API dialects map classes, and individual kinds only as exceptions, so a new kind needs no
 * dialect change. A class with a single kind shares its name.
 */
export type ErrorClass =
  /** A value in the request is missing or invalid. */
  | "bad_input"
  | "too_large"
  | "method_not_allowed"
  | "unauthenticated"
  | "forbidden"
  | "too_many_attempts"
  | "not_found"
  /** The object to create already exists, or its name is taken. */
  | "exists"
  /** The object to remove is still in use. */
  | "in_use"
  /** The request conflicts with another request or with the current state. */
  | "conflict"
  /** The host or record does not meet the cluster's requirements for this operation. */
  | "unmet_condition"
  | "precondition_failed"
  | "idempotency_key_reused"
  /** The operation is temporarily unavailable. Nothing was changed. */
  | "unavailable"
  /** A request to another agent failed. */
  | "peer_failure"
  /** No response arrived in time; the request may still take effect. */
  | "timeout"
  | "internal_error";

/** The class of each error kind. It determines the status code, so it must not change after release. */
const CLASSES = {
  bad_request: "bad_input",
  config_error: "bad_input",
  invalid_license: "bad_input",
  rack_id_required: "bad_input",
  zones_weights_error: "bad_input",
  replicaset_empty: "bad_input",
  node_not_in_replicaset: "bad_input",
  cfg_error: "bad_input",
  tag_refused: "bad_input",
  policy_refused: "bad_input",
  network_refused: "bad_input",

  too_large: "too_large",
  method_not_allowed: "method_not_allowed",
  unauthenticated: "unauthenticated",
  too_many_attempts: "too_many_attempts",
  precondition_failed: "precondition_failed",
  idempotency_key_reused: "idempotency_key_reused",
  internal_error: "internal_error",

  forbidden: "forbidden",
  access_denied: "forbidden",

  not_found: "not_found",
  member_not_found: "not_found",
  user_not_found: "not_found",
  token_not_found: "not_found",
  zone_not_found: "not_found",
  node_not_discovered: "not_found",
  node_not_registered: "not_found",
  group_not_found: "not_found",
  tags_not_found: "not_found",
  network_not_found: "not_found",
  replicaset_not_found: "not_found",
  service_cluster_not_found: "not_found",
  instance_not_found: "not_found",

  cluster_exists: "exists",
  member_exists: "exists",
  member_name_exists: "exists",
  user_exists: "exists",
  zone_exists: "exists",
  node_already_registered: "exists",
  group_exists: "exists",
  network_exists: "exists",
  replicaset_exists: "exists",
  instance_exists: "exists",

  zone_in_use: "in_use",
  node_in_use: "in_use",
  group_in_use: "in_use",
  network_in_use: "in_use",
  elastic_in_use: "in_use",

  request_expired: "conflict",
  elastic_cluster_locked: "conflict",
  limit_reached: "conflict",
  member_removed: "conflict",
  bootstrap_in_progress: "conflict",
  already_in_cluster: "conflict",

  change_refused: "unmet_condition",
  instance_marked: "unmet_condition",
  no_host_fits: "unmet_condition",
  elastic_refused: "unmet_condition",
  member_has_rack: "unmet_condition",
  member_leads: "unmet_condition",
  too_few_candidates: "unmet_condition",
  repair_required: "unmet_condition",
  insufficient_node_memory: "unmet_condition",
  insufficient_node_flash: "unmet_condition",
  time_not_sync: "unmet_condition",
  socket_directory_mismatch: "unmet_condition",
  node_config_mismatch: "unmet_condition",
  path_error: "unmet_condition",

  overloaded: "unavailable",
  not_in_cluster: "unavailable",
  quorum_lost: "unavailable",
  index_not_reached: "unavailable",
  disk_full: "unavailable",
  unknown_command: "unavailable",
  upgrade_required: "unavailable",
  logins_unavailable: "unavailable",
  peer_unreachable: "unavailable",

  peer_refused: "peer_failure",
  connect_error: "peer_failure",

  outcome_unknown: "timeout",
  peer_timeout: "timeout",
} as const satisfies Record<ErrorKind, ErrorClass>;

export function classOf(kind: ErrorKind): ErrorClass {
  return CLASSES[kind];
}
