import type { Login } from "#agent/databases/engines/engine-interface.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import type { AdminConsole } from "./admin-console.ts";
import { readLua } from "./control-channel.ts";

/** Has Tarantool query its own port, at `HOST:PORT`, because the agent has no client for its protocol. */
export async function queryTarantoolAs(login: Login, address: string, console: AdminConsole): Promise<void> {
  const request = { ...login, address, timeout_s: ENGINE_CALL_MS / 1000 };
  const response = await console.run(
    await readLua("lua/query-as.lua"),
    ["query", request],
    2 * ENGINE_CALL_MS,
  );
  if (response !== true) throw new Error(String(response));
}
