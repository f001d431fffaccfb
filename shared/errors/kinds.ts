import type { MemberId } from "#shared/lib/ids.ts";

/** A validation error: the invalid field (a JSON path such as `node.paths.persistent_path`) and the violated rule. */
export interface BadField {
  readonly field: string;
  readonly rule: string;
}

/**
 * All error kinds and the details that each carries. The compiler requires a class (error-categories.ts) and a message
 * (app-error.ts) for a new kind; API dialects need no change.
 */
export interface ErrorFacts {
  // Errors about API requests.
  bad_request: BadField;
  not_found: { readonly what: string };
  method_not_allowed: { readonly allowed: readonly string[] };
  too_large: { readonly what: string; readonly limit_bytes: number };
  unauthenticated: object;
  forbidden: { readonly needs: string };
  too_many_attempts: { readonly retry_after_s: number };
  precondition_failed: { readonly what: string };
  idempotency_key_reused: { readonly key: string };
  overloaded: { readonly what: string };

  // Cluster state errors.
  not_in_cluster: object;
  quorum_lost: { readonly leader: MemberId | null; readonly missing: readonly string[] };
  /** The command was sent but not acknowledged, and may take effect. Retry only with the same idempotency key. */
  outcome_unknown: { readonly key: string | null };
  /** Timed out waiting for the log index of `min_index` or of a blocking read. */
  index_not_reached: { readonly index: number; readonly wanted: number };
  /** The writing host's disk is full; nothing was written. */
  disk_full: {
    readonly host: string;
    readonly path: string;
    readonly free_bytes: number;
    readonly needed_bytes: number;
  };
  request_expired: object;
  unknown_command: { readonly type: string };
  /** A feature (`needs`, such as `group.create`) requires upgrading the hosts in `members`. */
  upgrade_required: { readonly needs: string; readonly members: readonly string[] };

  // Agent-to-agent errors.
  peer_unreachable: { readonly peer: string };
  peer_timeout: { readonly peer: string };
  peer_refused: { readonly peer: string; readonly reason: string };

  // Bootstrap errors (Redis Enterprise bootstrap requests, "Error codes").
  bootstrap_in_progress: object;
  already_in_cluster: object;
  config_error: BadField;
  connect_error: { readonly tried: readonly { readonly address: string; readonly cause: string }[] };
  access_denied: object;
  invalid_license: { readonly violation: string };
  repair_required: {
    readonly failed_nodes: readonly { readonly uid: number; readonly rack_id?: string }[];
    readonly replace_candidate: number;
  };
  insufficient_node_memory: { readonly required_memory: number };
  insufficient_node_flash: { readonly required_flash: number };
  time_not_sync: { readonly offset_ms: number; readonly limit_ms: number };
  rack_id_required: { readonly current_rack_ids: readonly string[] };
  socket_directory_mismatch: { readonly expected: string; readonly actual: string };
  node_config_mismatch: { readonly setting: string; readonly expected: string; readonly actual: string };
  /** A file system path is unusable. `errno` is the system error code, such as `ENOENT`, if there is one. */
  path_error: { readonly path: string; readonly cause: string; readonly errno?: string };
  internal_error: { readonly incident: string };

  // Errors about cluster members and users.
  member_exists: { readonly peer: MemberId };
  member_removed: { readonly peer: MemberId };
  member_not_found: { readonly peer: string };
  member_name_exists: { readonly name: string };
  /** A change of voters, leader or membership is not allowed now. `what` follows "cannot" in the message. */
  change_refused: {
    readonly what: string;
    readonly reason: string;
    /** The UUID of the instance whose output may explain the failure. */
    readonly instance?: string;
    /** Set if a job's wait has timed out, or if what it awaited has reached a state that fails it. */
    readonly wait?: "timed_out" | "failed";
  };
  /** A member's rack cannot be changed once set. */
  member_has_rack: { readonly name: string; readonly rack_id: string };
  cluster_exists: object;
  user_exists: { readonly name: string };
  user_not_found: { readonly name: string };
  token_not_found: { readonly token: string };

  // Errors about zones and registered nodes (Orchestrator API reference).
  zone_exists: { readonly name: string };
  zone_not_found: { readonly zone: string };
  zone_in_use: { readonly zone: string; readonly nodes: readonly string[] };
  zones_weights_error: { readonly reason: string };
  node_already_registered: { readonly node: string };
  node_not_discovered: { readonly node: string };
  node_not_registered: { readonly node: string };
  node_in_use: { readonly node: string; readonly replicaset: string };

  /** This agent currently cannot decrypt or encrypt database logins. */
  logins_unavailable: { readonly reason: string };

  // Errors about replica sets and configuration versions (Orchestrator API reference).
  replicaset_exists: { readonly replicaset: string };
  replicaset_not_found: { readonly replicaset: string };
  replicaset_empty: object;
  node_not_in_replicaset: { readonly node: string; readonly replicaset: string };
  /** The staged configuration cannot be applied. */
  cfg_error: { readonly where: string; readonly reason: string };

  /** The node group to create already exists. `uuid` identifies the existing group. */
  group_exists: { readonly name: string; readonly uuid?: string };
  group_not_found: { readonly group: string };
  group_in_use: { readonly group: string; readonly members: readonly string[] };

  instance_exists: { readonly instance: string };
  instance_not_found: { readonly instance: string };
  /** The operation conflicts with the instance's desired state. `what` is the operation's verb. */
  instance_marked: {
    readonly instance: string;
    readonly wanted: "up" | "down" | "offline";
    readonly what: string;
  };
  /** `reasons` explains why each host, or group of hosts, cannot take the instance. */
  no_host_fits: { readonly instance: string; readonly reasons: readonly string[] };
  network_exists: { readonly name: string; readonly uuid: string };
  network_not_found: { readonly network: string };
  /** `by` lists the node groups or instances that use the network. */
  network_in_use: { readonly network: string; readonly by: readonly string[] };
  network_refused: { readonly reason: string };

  service_cluster_not_found: { readonly cluster: string };

  // Errors about scaling groups (Senlin clusters API).
  elastic_in_use: { readonly what: string; readonly by: string };
  elastic_cluster_locked: { readonly cluster: string; readonly action: string };
  /** A scaling group request was refused. `reason` is the complete error message. */
  elastic_refused: { readonly reason: string };

  // Errors about tags and voter eligibility (Ganeti remote API).
  /** `tag` is the first invalid tag, truncated if too long. `limit` is the maximum tag length or tag count. */
  tag_refused: {
    readonly tag: string;
    readonly rule: "characters" | "length" | "number";
    readonly limit: number;
  };
  tags_not_found: { readonly tags: readonly string[] };
  /** The leader's role cannot change until leadership is transferred. */
  member_leads: { readonly name: string };
  too_few_candidates: { readonly left: number; readonly needed: number };
  policy_refused: { readonly reason: string };

  limit_reached: { readonly what: string; readonly limit: number };
}

export type ErrorKind = keyof ErrorFacts;

/** An error as plain data, as returned by reducers and sent between agents. */
export type Refusal = {
  readonly [K in ErrorKind]: { readonly kind: K; readonly facts: ErrorFacts[K] };
}[ErrorKind];
