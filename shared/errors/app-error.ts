import type { ErrorFacts, ErrorKind, Refusal } from "./kinds.ts";

/**
 * An expected failure, reported in the error format of the caller's API dialect. Any other exception is a bug and
 * becomes an internal error with an incident ID.
 */
export class AppError<K extends ErrorKind = ErrorKind> extends Error {
  override readonly name = "AppError";
  readonly kind: K;
  readonly facts: ErrorFacts[K];

  /** `message` is one plain English sentence that says what is wrong and, where possible, what to do; no secrets. */
  constructor(kind: K, facts: ErrorFacts[K], message?: string) {
    super(message ?? MESSAGES[kind](facts));
    this.kind = kind;
    this.facts = facts;
  }

  /** Converts the error to plain data for the log and the wire. */
  toRefusal(): Refusal {
    return { kind: this.kind, facts: this.facts } as Refusal;
  }

  static of(refusal: Refusal): AppError {
    return new AppError(refusal.kind, refusal.facts);
  }
}

export function isKind<K extends ErrorKind>(error: unknown, kind: K): error is AppError<K> {
  return error instanceof AppError && error.kind === kind;
}

export function isErrorKind(text: string): text is ErrorKind {
  return Object.hasOwn(MESSAGES, text);
}

type MessageFormatters = { readonly [K in ErrorKind]: (facts: ErrorFacts[K]) => string };

const MESSAGES: MessageFormatters = {
  bad_request: ({ field, rule }) => `${field}: ${rule}`,
  not_found: ({ what }) => `${what} does not exist`,
  method_not_allowed: ({ allowed }) =>
    `this HTTP method is not allowed for this path; allowed: ${allowed.join(", ")}`,
  too_large: ({ what, limit_bytes }) => `${what} is larger than ${limit_bytes} bytes`,
  unauthenticated: () => "valid credentials are required",
  forbidden: ({ needs }) => `you do not have permission to ${needs}`,
  too_many_attempts: ({ retry_after_s }) => `too many failed logins; try again in ${retry_after_s} s`,
  precondition_failed: ({ what }) => `${what} has changed since it was read`,
  idempotency_key_reused: ({ key }) => `the idempotency key ${key} was used before for a different request`,
  overloaded: ({ what }) => `${what} is at its limit; try again`,
  not_in_cluster: () => "this agent is not a member of a cluster yet",
  quorum_lost: ({ missing }) =>
    missing.length === 0
      ? "no leader is known at the moment; try again"
      : `the cluster has no quorum; unreachable voters: ${missing.join(", ")}`,
  outcome_unknown: ({ key }) =>
    key === null
      ? "the write was sent but its outcome is unknown; it had no Idempotency-Key, so check whether it took effect before you retry"
      : `the write was sent but its outcome is unknown; retry it with Idempotency-Key ${key}`,
  index_not_reached: ({ index, wanted: desired }) =>
    `this agent's registry is at index ${index} and has not reached index ${desired} yet; try again`,
  disk_full: ({ host, path, free_bytes, needed_bytes }) =>
    `the disk under ${path} on ${host} is full (${free_bytes} bytes free, ${needed_bytes} required); free up space on it`,
  request_expired: () =>
    "this request has already been completed or abandoned; check whether it took effect before you retry",
  unknown_command: ({ type }) => `this version of muster does not support the registry command ${type}`,
  upgrade_required: ({ needs, members }) =>
    members.length === 0
      ? `the cluster has not enabled ${needs} on all members yet; try again in a moment`
      : `${needs} needs a newer version of muster on all members; upgrade ${members.join(", ")}`,
  peer_unreachable: ({ peer }) => `${peer} cannot be reached`,
  peer_timeout: ({ peer }) => `${peer} did not respond in time`,
  peer_refused: ({ peer, reason }) => `${peer} refused: ${reason}`,
  bootstrap_in_progress: () => "a bootstrap is already in progress",
  already_in_cluster: () => "this host is already part of a cluster",
  config_error: ({ field, rule }) => `${field}: ${rule}`,
  connect_error: ({ tried }) => {
    const causes = tried.map(({ address, cause }) => `${address}: ${cause}`).join("; ");
    const where = "cluster.nodes must list cluster members that this host can reach";
    return tried.length === 0
      ? `no address of the cluster is known; ${where}`
      : `could not connect to the cluster: ${causes}; ${where}`;
  },
  access_denied: () => "the cluster refused the credentials; use those of a cluster administrator",
  invalid_license: ({ violation }) =>
    `the license is not valid: ${violation}; pass it unmodified, including its start and end lines, or omit it`,
  repair_required: ({ replace_candidate }) =>
    `the cluster is degraded and accepts only replacements for failed hosts; join with node.identity.uid ${replace_candidate} to replace the host with that ID, or remove the failed hosts first`,
  insufficient_node_memory: ({ required_memory }) =>
    `this host needs at least ${required_memory} bytes of memory to replace the failed host; use a larger host`,
  insufficient_node_flash: ({ required_flash }) =>
    `this host needs at least ${required_flash} bytes of flash to replace the failed host; use a larger disk under node.paths.bigstore_path`,
  time_not_sync: ({ offset_ms, limit_ms }) =>
    `this host's clock differs from the cluster's by ${offset_ms} ms, and the limit is ${limit_ms} ms; synchronize it with chrony or NTP`,
  rack_id_required: ({ current_rack_ids }) =>
    `the cluster is rack-aware; set node.identity.rack_id to this host's rack (existing racks: ${current_rack_ids.join(", ")})`,
  socket_directory_mismatch: ({ expected, actual }) =>
    `the cluster's socket directory is ${expected}, this host's is ${actual}; set api_listen to a unix socket in ${expected}`,
  node_config_mismatch: ({ setting, expected, actual }) =>
    `the cluster has ${setting} = ${expected}, this host has ${actual}; use the cluster's value on this host`,
  path_error: ({ path, cause }) => `${path}: ${cause}`,
  internal_error: ({ incident }) => `internal error; look for incident ${incident} in the agent's log`,
  member_exists: ({ peer }) => `${peer} is already a member`,
  member_removed: ({ peer }) => `${peer} was permanently removed from this cluster`,
  member_not_found: ({ peer }) => `${peer} is not a member`,
  member_name_exists: ({ name }) => `another member is already called ${name}`,
  change_refused: ({ what, reason }) => `cannot ${what}: ${reason}`,
  member_has_rack: ({ name, rack_id }) =>
    `${name} is already in rack ${rack_id}; a host's rack cannot be changed`,
  cluster_exists: () => "this cluster has already been created",
  user_exists: ({ name }) => `the user ${name} already exists`,
  user_not_found: ({ name }) => `the user ${name} does not exist`,
  token_not_found: ({ token }) => `the join token ${token} does not exist`,
  zone_exists: ({ name }) => `the zone ${name} already exists`,
  zone_not_found: ({ zone }) => `the zone ${zone} does not exist`,
  zone_in_use: ({ zone, nodes }) => `the zone ${zone} still contains the nodes ${nodes.join(", ")}`,
  zones_weights_error: ({ reason }) => reason,
  node_already_registered: ({ node }) => `the node ${node} is already registered`,
  node_not_discovered: ({ node }) => `the node ${node} has not been detected`,
  node_not_registered: ({ node }) => `the node ${node} is not registered`,
  logins_unavailable: ({ reason }) => `the database credentials are not available: ${reason}`,
  node_in_use: ({ node, replicaset }) => `the node ${node} is in use by the replica set ${replicaset}`,
  replicaset_exists: ({ replicaset }) => `the replica set ${replicaset} already exists`,
  replicaset_not_found: ({ replicaset }) => `the replica set ${replicaset} does not exist`,
  replicaset_empty: () => "a replica set needs at least one database node",
  node_not_in_replicaset: ({ node, replicaset }) =>
    `the node ${node} is not in the replica set ${replicaset}; add it first`,
  cfg_error: ({ where, reason }) => `${where}: ${reason}`,
  group_exists: ({ name }) => `the host group ${name} already exists`,
  group_not_found: ({ group }) => `the host group ${group} does not exist`,
  group_in_use: ({ group, members }) =>
    `the host group ${group} still contains ${members.join(", ")}; remove these hosts from the group first`,
  instance_exists: ({ instance }) => `the instance ${instance} already exists`,
  instance_not_found: ({ instance }) => `the instance ${instance} does not exist`,
  instance_marked: ({ instance, wanted: desired, what }) =>
    `cannot ${what} the instance ${instance} while its desired state is ${desired}`,
  no_host_fits: ({ instance, reasons }) =>
    `no host can run the instance ${instance}${reasons.length === 0 ? "" : `: ${reasons.join("; ")}`}`,
  network_exists: ({ name }) => `the network ${name} already exists`,
  network_not_found: ({ network }) => `the network ${network} does not exist`,
  network_in_use: ({ network, by }) => `the network ${network} is still in use by ${by.join(", ")}`,
  network_refused: ({ reason }) => `invalid network: ${reason}`,
  service_cluster_not_found: ({ cluster }) => `the service group ${cluster} does not exist`,
  elastic_in_use: ({ what, by }) => `${what} is still used by ${by}`,
  elastic_cluster_locked: ({ cluster, action }) =>
    `the scaling group ${cluster} is locked by action ${action}; wait for it to finish`,
  elastic_refused: ({ reason }) => reason,
  tag_refused: ({ tag, rule, limit }) =>
    ({
      characters: `the tag ${tag} may contain only letters, digits and _.+*/:@-`,
      length: `the tag ${tag}… has more than ${limit} characters`,
      number: `the limit is ${limit} tags; remove some first`,
    })[rule],
  tags_not_found: ({ tags }) => `these tags do not exist: ${tags.join(", ")}`,
  member_leads: ({ name }) => `${name} is the leader; transfer leadership first with \`muster leader\``,
  too_few_candidates: ({ left, needed }) =>
    `at least ${needed} hosts must be eligible to vote, but only ${left} would remain; add auto-promote=1 to the request to make another host eligible`,
  policy_refused: ({ reason }) => `invalid instance policy: ${reason}`,
  limit_reached: ({ what, limit }) => `the limit is ${limit} ${what}; remove some first`,
};

/** Whether a call failed because the other host did not respond. */
export function isPeerLost(error: unknown): error is AppError {
  return isKind(error, "peer_unreachable") || isKind(error, "peer_timeout");
}
