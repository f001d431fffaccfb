import { serverStateOf, type ServerState } from "#shared/databases/proxy/replica-durability.ts";
import type { Server } from "#shared/databases/proxy/control-messages.ts";

/** Keep-alive interval, since Redis may close idle connections. A longer silence reveals a stall. */
export const PING_EVERY_MS = 1000;

export type RedisClient = Awaited<ReturnType<typeof redisClient>>;

/** Creates a Redis client that is not connected yet, and never reconnects. */
export async function redisClient({ host, port, login }: Server) {
  // Imported lazily, because most hosts never need the Redis library.
  const library = await import("redis");
  const protocol = { RESP: 2 } as const;
  // The factory's class is cached, whereas `createClient` takes some 30 ms to build one for each address.
  return library.RedisClient.factory(protocol)({
    ...protocol,
    socket: { host, port, reconnectStrategy: false },
    disableClientInfo: true,
    maintNotifications: "disabled",
    pingInterval: PING_EVERY_MS,
    ...(login === null ? {} : { username: login.name, password: login.password }),
  });
}

/** Reads a Redis server's state from INFO, which before Redis 7.0 takes one section at a time. */
export async function readState(
  client: RedisClient,
  ...sections: readonly ("replication" | "persistence" | "stats")[]
): Promise<ServerState> {
  const texts = await Promise.all(sections.map((section) => client.sendCommand<string>(["INFO", section])));
  return serverStateOf(texts.join(""));
}
