import type { AddressClients, AddressRoutes } from "#shared/scaling-groups/address-balancers.ts";
import type { BalancerSettings } from "#shared/scaling-groups/balancer-policy-settings.ts";
import {
  CONNECTIONS_MAX,
  LONGEST_TIMEOUT_MS,
  POOL_VARIABLE,
  RELAY_RULE,
  type Bind,
  type Frontend,
  type Pool,
} from "./config.ts";
import { poolSection, type PoolSettings } from "./pool-settings.ts";
import { forwardingFilter, forwardingRules, HTTP_FRONTEND } from "./request-rules.ts";

// The frontends that lead to one workload: a group's `port`, and an address.

/** Closes a connection about a minute after its peer has vanished. */
const keepalives = (side: "clitcpka" | "srvtcpka"): readonly string[] => [
  `option ${side}`,
  `${side}-idle 30s`,
  `${side}-intvl 10s`,
  `${side}-cnt 3`,
];
/** Longer than HTTP clients keep an idle connection, so that they close it first. */
const INTERNAL_KEEP_ALIVE = "timeout http-keep-alive 2m";

export const poolOfPort = (group: string): string => `port-${group}`;
export const poolOfAddress = (port: number, furtherPort?: number): string =>
  furtherPort === undefined ? `address-${port}` : `address-${port}-${furtherPort}`;

export function portFrontend(
  name: string,
  { isHttp, clientMs, connectionsMax }: BalancerSettings,
  { binds, trusted }: { readonly binds: readonly Bind[]; readonly trusted: readonly string[] },
): Frontend {
  const lines = [
    ...(isHttp ? [...HTTP_FRONTEND, naming(name), ...forwardingRules(trusted, "port")] : ["mode tcp"]),
    `timeout client ${clientMs}ms`,
    ...(isHttp ? [RELAY_RULE] : []),
    `default_backend ${name}`,
  ];
  return { name, binds, connectionsMax: connectionsMax > 0 ? connectionsMax : CONNECTIONS_MAX, lines };
}

/** Builds an address's frontend. The requests of the host's own instances pass unchanged, because they may be proxies. */
export function addressFrontend(
  bind: Bind,
  { isHttp, firstPorts, further }: AddressRoutes,
  { own, admitsAll }: AddressClients,
): Frontend {
  const name = poolOfAddress(bind.port);
  // HAProxy sees the port that a container asked for, before NAT.
  const known = firstPorts && [bind.port, ...firstPorts, ...further.keys()];
  const lines = [
    // A further port may not speak HTTP. The default backends keep their mode.
    ...(isHttp && further.size === 0 ? HTTP_FRONTEND : ["mode tcp"]),
    ...(isHttp && further.size > 0 ? HTTP_FRONTEND.slice(1) : []),
    ...(isHttp ? [INTERNAL_KEEP_ALIVE] : []),
    `timeout client ${LONGEST_TIMEOUT_MS}ms`,
    ...keepalives("clitcpka"),
    ...admitting("own", admitsAll ? undefined : own.map((address) => `src ${address}`)),
    ...admitting(
      "known",
      known?.map((port) => `dst_port ${port}`),
    ),
    ...(isHttp ? [naming(name)] : []),
    ...further.keys().map((port) => `use_backend ${poolOfAddress(bind.port, port)} if { dst_port ${port} }`),
    ...(isHttp ? [RELAY_RULE] : []),
    `default_backend ${name}`,
  ];
  return { name, binds: [bind], connectionsMax: CONNECTIONS_MAX, lines };
}

/**
 * Builds an address's pools. They filter the forwarding headers, because a frontend with further ports does not read HTTP.
 * @param trusted The networks whose forwarding headers pass; null if the frontend admits no others.
 */
export function addressPools(
  port: number,
  workload: Pool["workload"],
  routes: AddressRoutes,
  trusted: readonly string[] | null,
): readonly Pool[] {
  const pool = (name: string, own: Pick<PoolSettings, "isHttp" | "monitor">, to: Pool["routes"]): Pool => {
    const { lines, ...section } = poolSection({
      ...own,
      nodeMs: LONGEST_TIMEOUT_MS,
      method: "roundrobin",
      cookie: null,
    });
    const http = [INTERNAL_KEEP_ALIVE, ...(trusted === null ? [] : forwardingFilter(trusted))];
    const all = [...lines, ...keepalives("srvtcpka"), ...(own.isHttp ? http : [])];
    return { name, entrance: "address", workload, ...section, lines: all, size: routes.size, routes: to };
  };
  const { isHttp, monitor, first, further } = routes;
  return [
    pool(poolOfAddress(port), { isHttp, monitor }, first),
    ...further
      .entries()
      .map(([one, to]) => pool(poolOfAddress(port, one), { isHttp: false, monitor: null }, to)),
  ];
}

const naming = (pool: string): string => `tcp-request content set-var(${POOL_VARIABLE}) str(${pool})`;

function admitting(acl: string, conditions: readonly string[] | undefined): readonly string[] {
  if (conditions === undefined) return [];
  return [...conditions.map((one) => `acl ${acl} ${one}`), `tcp-request connection reject unless ${acl}`];
}
