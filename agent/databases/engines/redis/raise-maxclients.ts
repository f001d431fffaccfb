import type { RedisCommands } from "./typed-command-wrappers.ts";

const LIMIT = "maxclients";
export const EXTRA_CONNECTIONS = 8;

/** Raises `maxclients` while `work` runs, in case clients have used up all connections. */
export async function withExtraConnections<T>(redis: RedisCommands, work: () => Promise<T>): Promise<T> {
  const { [LIMIT]: usual = "" } = await redis.options([LIMIT]);
  await redis.setOption(LIMIT, String(Number(usual) + EXTRA_CONNECTIONS));
  try {
    return await work();
  } finally {
    await redis.setOption(LIMIT, usual);
  }
}
