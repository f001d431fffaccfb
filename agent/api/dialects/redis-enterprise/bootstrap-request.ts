import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";

import type { BootstrapBody } from "./bootstrap-schemas.ts";

/** The default REST port of both Muster and Redis Enterprise. */
const API_PORT = 9443;
/** Default maximum delay between bootstrap attempts. */
const RETRY_TIME_S = 15;

/**
 * Converts the body to a domain request, which shared/cluster/bootstrap/validate-request.ts validates. Empty strings count as unset, as
 * templates produce them. Throws `config_error` if `action` differs from the path.
 */
export function toBootstrapRequest(action: BootstrapAction, body: BootstrapBody): BootstrapRequest {
  const { action: bodyAction = "" } = body;
  if (bodyAction !== "" && bodyAction !== action) {
    throw new AppError("config_error", { field: "action", rule: `must be ${action} to match the URL path` });
  }
  const { cluster = {}, node = {}, credentials = {}, policy = {}, dns_suffixes = [] } = body;
  const { limits = {}, paths = {} } = node;
  return {
    ...omitUnset({
      clusterName: cluster.name,
      license: body.license,
      recoveryFilename: body.recovery_filename,
      recoveryStore: body.recovery_store,
      isRehearsal: body.rehearsal,
      requiredVersion: body.required_version,
    }),
    nodes: toNodes(cluster.nodes),
    apiPort: body.cnm_https_port ?? API_PORT,
    credentials: toCredentials(credentials),
    identity: toIdentity(node.identity),
    limits: omitUnset({ maxListeners: limits.max_listeners, maxRedisServers: limits.max_redis_servers }),
    paths: omitUnset({
      persistent: paths.persistent_path,
      ephemeral: paths.ephemeral_path,
      bigstore: paths.bigstore_path,
    }),
    bigstore: omitUnset({ enabled: node.bigstore_enabled, driver: node.bigstore_driver }),
    rackAware: isRackAware(body),
    policy: omitUnset({
      default_shards_placement: policy.default_shards_placement,
      default_sharded_proxy_policy: policy.default_sharded_proxy_policy,
      default_non_sharded_proxy_policy: policy.default_non_sharded_proxy_policy,
      default_fork_evict_ram: policy.default_fork_evict_ram,
      shards_overbooking: policy.shards_overbooking,
    }),
    dnsSuffixes: dns_suffixes.map(toDnsSuffix),
    maxRetries: body.max_retries ?? 0,
    retryTimeS: body.retry_time ?? RETRY_TIME_S,
  };
}

function toNodes(nodes: NonNullable<BootstrapBody["cluster"]>["nodes"] = []): readonly string[] {
  return (typeof nodes === "string" ? [nodes] : nodes).filter((node) => node !== "");
}

function toCredentials(given: NonNullable<BootstrapBody["credentials"]>): BootstrapRequest["credentials"] {
  const { username = "", password = "", token, client_cert, client_key, trusted_ca } = given;
  const others = { token, clientCert: client_cert, clientKey: client_key, trustedCa: trusted_ca };
  return { username, password, ...omitUnset(others) };
}

function toIdentity(
  identity: NonNullable<BootstrapBody["node"]>["identity"] = {},
): BootstrapRequest["identity"] {
  return {
    ...omitUnset({
      uid: identity.uid,
      name: identity.name,
      addr: identity.addr,
      rackId: identity.rack_id,
      secondRackId: identity.second_rack_id,
      overrideRackId: identity.override_rack_id,
      acceptServers: identity.accept_servers,
      useInternalIpv6: identity.use_internal_ipv6,
    }),
    externalAddrs: (identity.external_addr ?? []).filter((address) => address !== ""),
  };
}

/** Copies only the known fields of a DNS suffix, so that extra ones never reach the registry. */
export function toDnsSuffix(
  given: NonNullable<BootstrapBody["dns_suffixes"]>[number],
): BootstrapRequest["dnsSuffixes"][number] {
  const { name, cluster_default, use_aaaa_ns, use_internal_addr, slaves } = given;
  return { name, ...omitUnset({ cluster_default, use_aaaa_ns, use_internal_addr, slaves }) };
}

/**
 * A public Terraform module sets `cluster.rack_aware`, which Redis Enterprise ignores. Muster honours it only together
 * with a rack id, where it is harmless.
 */
function isRackAware({ policy = {}, cluster = {}, node = {} }: BootstrapBody): boolean {
  const { rack_id = "" } = node.identity ?? {};
  return policy.rack_aware ?? (cluster.rack_aware === true && rack_id !== "");
}

type WithoutUnset<T> = { [K in keyof T]?: Exclude<T[K], undefined | ""> };

export function omitUnset<T extends object>(fields: T): WithoutUnset<T> {
  const entries = Object.entries(fields).filter(([, value]) => value !== undefined && value !== "");
  return Object.fromEntries(entries) as WithoutUnset<T>;
}
