import { rulesOfCredentials } from "./validate-credential-format.ts";
import { isDnsName, rulesOfCluster } from "./validate-cluster-fields.ts";
import type { BootstrapRequest } from "./request-types.ts";
import { licenseViolation } from "./license-format.ts";
import type { BootstrapAction } from "./state-machine.ts";
import type { Rule } from "./validation-rule-type.ts";
import { isVersion } from "#shared/lib/compare-versions.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BOOTSTRAP_RETRIES_MAX, JOIN_NODES_MAX, NODE_SERVERS_MAX } from "#shared/lib/limits.ts";

/** Rack id: letters, digits, `-` and `_`; starts with a letter, ends with a letter or digit. Case is ignored. */
const RACK_ID = /^[A-Za-z]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?$/;
const RACK_RULE =
  "must have at most 63 letters, digits, - or _, start with a letter and end with a letter or digit";
const PATH_CHARS_MAX = 4096;
const PATH_RULE = `must be an absolute path of at most ${PATH_CHARS_MAX} characters`;
const BIGSTORE_DRIVERS: readonly string[] = ["rocksdb", "speedb"];
const RETRY_TIME_S_MAX = 3600;

/** Returns the validation error for a rack id, or null if it is valid. */
export function rackRule(rackId: string): string | null {
  return RACK_ID.test(rackId) ? null : RACK_RULE;
}

/** Timeout for each try of a bootstrap attempt. */
export const ATTEMPT_MS_MAX = 120_000;

/** Returns the total time limit of a bootstrap attempt, including all requested retries. */
export function attemptMsMax(request: BootstrapRequest): number {
  return ATTEMPT_MS_MAX + request.maxRetries * (ATTEMPT_MS_MAX + request.retryTimeS * 1000);
}

export interface TargetHost {
  /** Whether the host is a cluster member and thus has its own registry copy. */
  readonly member: boolean;
}

/**
 * Validates a bootstrap request, returning `config_error` (with API field names), `invalid_license` or null. Of several
 * errors it reports the one to fix first: missing inputs before syntax.
 */
export function requestError(
  action: BootstrapAction,
  request: BootstrapRequest,
  host: TargetHost,
): AppError | null {
  for (const [wrong, field, rule] of rules(action, request, host)) {
    if (wrong) return new AppError("config_error", { field, rule });
  }
  const violation = licenseViolation(request.license ?? "");
  return violation === null ? null : new AppError("invalid_license", { violation });
}

function rules(action: BootstrapAction, request: BootstrapRequest, host: TargetHost): readonly Rule[] {
  const { nodes, identity, limits, bigstore, requiredVersion, maxRetries, retryTimeS, apiPort } = request;
  const { rackId, secondRackId, name, uid } = identity;
  return [
    ...(action === "recover_cluster" ? rulesOfSource(request, host) : []),
    ...rulesOfCredentials(action, request),
    ...rulesOfPaths(request.paths),
    ...rulesOfCluster(request),
    [
      uid !== undefined && !(Number.isSafeInteger(uid) && uid >= 1),
      "node.identity.uid",
      "must be a positive integer",
    ],
    [rackId !== undefined && rackRule(rackId) !== null, "node.identity.rack_id", RACK_RULE],
    [
      secondRackId !== undefined && rackRule(secondRackId) !== null,
      "node.identity.second_rack_id",
      RACK_RULE,
    ],
    [name !== undefined && !isDnsName(name), "node.identity.name", "must be a host name"],
    ...rulesOfLimits(limits),
    [
      bigstore.driver !== undefined && !BIGSTORE_DRIVERS.includes(bigstore.driver),
      "node.bigstore_driver",
      `must be one of ${BIGSTORE_DRIVERS.join(", ")}`,
    ],
    [
      requiredVersion !== undefined && !isVersion(requiredVersion),
      "required_version",
      "must be a version of muster such as 1.2.3 or 1.2.3-4",
    ],
    [
      !isIntegerUpTo(maxRetries, BOOTSTRAP_RETRIES_MAX),
      "max_retries",
      `must be a whole number from 0 to ${BOOTSTRAP_RETRIES_MAX}`,
    ],
    [
      !isIntegerUpTo(retryTimeS, RETRY_TIME_S_MAX),
      "retry_time",
      `must be a whole number of seconds from 0 to ${RETRY_TIME_S_MAX}`,
    ],
    [apiPort === 0 || !isIntegerUpTo(apiPort, 65_535), "cnm_https_port", "must be a port number"],
    ...rulesOfAction(action, request),
    [nodes.length > JOIN_NODES_MAX, "cluster.nodes", `must list at most ${JOIN_NODES_MAX} addresses`],
  ];
}

/** Requires a recovery to have a source: a backup file, other agents or the local registry. */
function rulesOfSource(
  { nodes, recoveryFilename, recoveryStore, isRehearsal = false }: BootstrapRequest,
  { member }: TargetHost,
): Rule[] {
  const none = (recoveryFilename ?? recoveryStore) === undefined && nodes.length === 0 && !member;
  return [
    [isRehearsal && member, "rehearsal", "needs an empty host, but this one is a member of a cluster"],
    [isRehearsal && nodes.length > 0, "rehearsal", "contacts no other host; name only a backup or its store"],
    [isRehearsal && none, "rehearsal", "needs a backup store or a registry backup"],
    [
      none,
      "recovery_filename",
      "is required because this host is not in a cluster and has no copy of the registry; alternatively, list former members in cluster.nodes",
    ],
  ];
}

function rulesOfPaths(paths: BootstrapRequest["paths"]): Rule[] {
  return (["persistent", "ephemeral", "bigstore"] as const).map((kind) => {
    const path = paths[kind];
    const wrong = path !== undefined && (!path.startsWith("/") || !isPath(path));
    return [wrong, `node.paths.${kind}_path`, PATH_RULE];
  });
}

function rulesOfLimits({ maxListeners, maxRedisServers }: BootstrapRequest["limits"]): Rule[] {
  const rule = `must be a whole number from 0 to ${NODE_SERVERS_MAX}`;
  return [
    [!isIntegerUpTo(maxListeners ?? 0, NODE_SERVERS_MAX), "node.limits.max_listeners", rule],
    [!isIntegerUpTo(maxRedisServers ?? 0, NODE_SERVERS_MAX), "node.limits.max_redis_servers", rule],
  ];
}

function rulesOfAction(action: BootstrapAction, request: BootstrapRequest): readonly Rule[] {
  const file = request.recoveryFilename;
  const hasStore = request.recoveryStore !== undefined;
  if (action === "recover_cluster") {
    const rule = `must be a path of at most ${PATH_CHARS_MAX} characters`;
    return [
      [file !== undefined && !isPath(file), "recovery_filename", rule],
      [file !== undefined && hasStore, "recovery_filename", "cannot be combined with recovery_store"],
    ];
  }
  return [
    [file !== undefined, "recovery_filename", "is valid only for recover_cluster"],
    [hasStore, "recovery_store", "is valid only for recover_cluster"],
    [request.isRehearsal === true, "rehearsal", "is valid only for recover_cluster"],
    ...(action === "create_cluster" ? rulesOfCreate(request) : rulesOfJoin(request)),
  ];
}

function rulesOfCreate({ clusterName, nodes, identity, rackAware }: BootstrapRequest): Rule[] {
  return [
    [clusterName === undefined, "cluster.name", "is required to create a cluster"],
    [nodes.length > 0, "cluster.nodes", "must be empty to create a cluster; to join one use join_cluster"],
    [(identity.uid ?? 1) !== 1, "node.identity.uid", "must be 1 for the first host of a cluster"],
    [
      rackAware && identity.rackId === undefined,
      "node.identity.rack_id",
      "is required in a rack-aware cluster",
    ],
  ];
}

function rulesOfJoin({ clusterName, nodes, credentials }: BootstrapRequest): Rule[] {
  const nowhere = nodes.length === 0 && clusterName === undefined && (credentials.token ?? "") === "";
  return [
    [
      nowhere,
      "cluster.nodes",
      "must list at least one host of the cluster, or cluster.name must resolve to one",
    ],
  ];
}

function isPath(path: string): boolean {
  return path !== "" && path.length <= PATH_CHARS_MAX && !path.includes("\0");
}

function isIntegerUpTo(value: number, max: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= max;
}
