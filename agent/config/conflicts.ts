import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { isIP, isIPv4 } from "node:net";

import { isLoopback } from "#shared/lib/ip-address.ts";
import { BALANCERS_OFF } from "#shared/scaling-groups/balancer-hosts.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";

import { listenersCollide } from "./address-parsers.ts";
import type { Config } from "./config.ts";
import { findEngineConflicts } from "./database-engine-settings.ts";
import { findServiceConflicts } from "./monitored-service-settings.ts";
import { findImageConflicts } from "./guest-os-settings.ts";
import { flagOf, type SettingKey } from "./schema.ts";

/**
 * Minimum ratio of election timeout to heartbeat interval. Heartbeats use TCP, so they are delayed rather than lost;
 * the timeout must cover one interval plus a stall of the leader's event loop or the network.
 */
const ELECTION_PER_HEARTBEAT_MIN = 1.5;

/** Yields errors for settings that are valid individually but conflict with each other. */
export function* findConflicts(config: Config): Generator<readonly [SettingKey, string]> {
  const { api, mesh, paths, bootstrap, raft, password } = config;
  if (api.listen.length === 0) yield ["api_listen", "needs at least one listener"];
  if (mesh.listen.length === 0) yield ["mesh_listen", "needs at least one address"];

  const unixPaths = api.listen.flatMap((listener) => (listener.type === "unix" ? [listener.path] : []));
  if (new Set(unixPaths).size < unixPaths.length) yield ["api_listen", "lists the same unix socket twice"];

  if (bootstrap.socketOnly && unixPaths.length === 0)
    yield ["bootstrap.callers", "the value `socket` needs a unix socket in api_listen"];
  if (bootstrap.socketOnly && bootstrap.allowFrom.length > 0)
    yield ["bootstrap.allow_from", "must be empty while bootstrap.callers is socket"];

  const sockets: { readonly key: SettingKey; readonly at: SocketAddress; readonly shown: string }[] = [];
  for (const listener of api.listen) {
    if (listener.type === "unix") continue;
    const formatted = `${listener.scheme}://${hostInUrl(listener.address)}:${listener.port}`;
    sockets.push({ key: "api_listen", at: listener, shown: formatted });
  }
  for (const at of mesh.listen) {
    sockets.push({ key: "mesh_listen", at, shown: `${hostInUrl(at.address)}:${at.port}` });
  }
  for (const { name, listen } of config.engines) {
    const formatted = `${hostInUrl(listen.address)}:${listen.port} of ${name}`;
    sockets.push({ key: "engines", at: listen, shown: formatted });
  }
  for (const [key, listen] of [
    ["sentinel.listen", config.sentinel.listen],
    ["database.health_listen", config.database.healthListen],
  ] as const)
    for (const at of listen) sockets.push({ key, at, shown: `${hostInUrl(at.address)}:${at.port}` });
  for (const [index, socket] of sockets.entries()) {
    const other = sockets.slice(0, index).find(({ at }) => listenersCollide(at, socket.at));
    if (other !== undefined) {
      yield [
        socket.key,
        `${socket.shown} conflicts with ${other.shown} (${flagOf(other.key)}); use another address or port`,
      ];
    }
  }

  for (const rule of findEngineConflicts(config.engines)) yield ["engines", rule];
  for (const rule of findServiceConflicts(config.services, config.engines)) yield ["services", rule];
  const addresses = [...config.api.listen, ...config.mesh.listen].flatMap((one) =>
    "address" in one ? one.address : [],
  );
  if (config.instances.isTrial && !addresses.every((address) => isIPv4(address) && isLoopback(address)))
    yield ["trial", "a trial agent may listen only on addresses in 127.0.0.0/8"];
  for (const rule of findImageConflicts(config.instances.imageSettings)) yield ["images", rule];
  if (config.balancer !== null && config.balancer !== BALANCERS_OFF && isIP(config.balancer) === 0)
    yield ["balancer_listen", `${config.balancer} is not an IP address or "${BALANCERS_OFF}"`];
  const directories: readonly (readonly [SettingKey, string | null])[] = [
    ["data_dir", config.dataDir],
    ["persistent_path", paths.persistent],
    ["ephemeral_path", paths.ephemeral],
    ["bigstore_path", paths.bigstore],
    ["instances_path", config.instances.directory],
    ["exports_path", config.instances.exports],
    ["database.backup_path", config.database.backups.place],
    ["shared_path", config.instances.shared],
    ...config.engines.map(({ workDir }) => ["engines", workDir] as const),
  ];
  for (const [index, [key, directory]] of directories.entries()) {
    const other = directories
      .slice(0, index)
      .find(([purpose, earlier]) => earlier === directory && purpose !== "engines");
    if (directory !== null && other !== undefined)
      yield [key, `${directory} is already used as ${other[0]}; choose another directory`];
  }

  if (!Number.isInteger(raft.heartbeatTicks)) {
    yield ["raft.heartbeat_ms", `must be a multiple of raft.tick_ms (${raft.tickMs})`];
  }
  if (!Number.isInteger(raft.electionTicks)) {
    yield ["raft.election_ms", `must be a multiple of raft.tick_ms (${raft.tickMs})`];
  }
  if (raft.electionTicks < ELECTION_PER_HEARTBEAT_MIN * raft.heartbeatTicks) {
    yield ["raft.election_ms", `must be at least ${ELECTION_PER_HEARTBEAT_MIN} times raft.heartbeat_ms`];
  }
  if (!Number.isInteger(Math.log2(password.scryptN))) yield ["password.scrypt_n", "must be a power of two"];
}
