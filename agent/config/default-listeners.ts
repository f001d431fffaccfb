import { isIPv4 } from "node:net";

import type { SocketAddress } from "#agent/ports/listen-address.ts";
import { isLoopback, isWildcard } from "#shared/lib/ip-address.ts";

import { listenersCollide, expandDualStack } from "./address-parsers.ts";
import type { Config, EffectiveSettings } from "./config.ts";
import type { SettingKey } from "./schema.ts";

/** Default ports of Redis Sentinel and of Redis Enterprise's Sentinel-compatible service. */
const SENTINEL_PORTS = [26_379, 8001];
/** Default port for database health checks, the same as Patroni's. */
const HEALTH_PORT = 8008;

export function withDefaultListeners(config: Config, given: EffectiveSettings): Config {
  const { api, mesh, engines, sentinel, database } = config;
  const chosen = [...sentinel.listen, ...database.healthListen];
  const all = [...api.listen, ...mesh.listen, ...chosen, ...engines.map(({ listen }) => listen)];
  const onIpv4 = all.flatMap((at) => ("address" in at && isIPv4(at.address) ? [at.port] : []));
  const taken = new Set(onIpv4);
  const expanded = {
    ...config,
    api: { ...api, listen: expandDualStack(api.listen, taken) },
    mesh: { ...mesh, listen: expandDualStack(mesh.listen, taken) },
  };
  const forClients = (
    key: SettingKey,
    listen: readonly SocketAddress[],
    ports: readonly number[],
  ): readonly SocketAddress[] =>
    given[key] === undefined
      ? listenersOnApiAddresses(expanded, chosen, ports)
      : expandDualStack(listen, taken);
  return {
    ...expanded,
    sentinel: { ...sentinel, listen: forClients("sentinel.listen", sentinel.listen, SENTINEL_PORTS) },
    database: {
      ...database,
      healthListen: forClients("database.health_listen", database.healthListen, [HEALTH_PORT]),
      portListen: database.isPortListenDefault ? defaultProxyAddresses(expanded.api) : database.portListen,
    },
  };
}

/**
 * Returns the database proxy's default addresses: the API's plus loopback. If the API is already on loopback, nothing
 * is added, because several agents may share a machine.
 */
function defaultProxyAddresses({ listen }: Config["api"]): readonly string[] {
  const addresses = [...new Set(listen.flatMap((at) => (at.type === "tcp" ? [at.address] : [])))];
  const isOnHost = addresses.some((address) => isLoopback(address) || isWildcard(address));
  return isOnHost ? addresses : [...addresses, "127.0.0.1", "::1"];
}

/**
 * Returns default listeners on the API's addresses, so that any API client can also discover the primary. Skips sockets
 * that other settings use.
 */
function listenersOnApiAddresses(
  { api, mesh, engines }: Config,
  chosen: readonly SocketAddress[],
  ports: readonly number[],
): readonly SocketAddress[] {
  const tcp = api.listen.flatMap((at) => (at.type === "tcp" ? [at] : []));
  const addresses = [...new Set(tcp.map(({ address }) => address))];
  const taken = [...tcp, ...mesh.listen, ...chosen, ...engines.map(({ listen }) => listen)];
  return ports
    .flatMap((port) => addresses.map((address) => ({ address, port })))
    .filter((at) => !taken.some((other) => listenersCollide(other, at)));
}
