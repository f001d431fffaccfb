import { AGENT_LISTENERS_MAX, type AgentListener } from "#shared/model/agent-listeners.ts";
import type { ApiListener, SocketAddress } from "#agent/ports/listen-address.ts";

import type { Config } from "./config.ts";
import type { SettingKey } from "./schema.ts";

/** Returns the sockets that the settings reserve for the agent. The databases' watchdog uses those of the mesh. */
export function agentListenersOf({ api, mesh, sentinel, database }: Config): readonly AgentListener[] {
  const of = (setting: SettingKey, all: readonly (ApiListener | SocketAddress)[]) =>
    all.flatMap((at) => ("port" in at ? { address: at.address, port: at.port, setting } : []));
  return [
    ...of("api_listen", api.listen),
    ...of("mesh_listen", mesh.listen),
    ...of("sentinel.listen", sentinel.listen),
    ...of("database.health_listen", database.healthListen),
  ].slice(0, AGENT_LISTENERS_MAX);
}
