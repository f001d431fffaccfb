import type { RedisCommands } from "./commands.ts";

const LIMIT = "maxclients";
const MORE = 8;

/** Raises `maxclients` while `work` runs, in case clients have used up all connections. */
export async function withRoom<T>(redis: RedisCommands, work: () => Promise<T>): Promise<T> {
  const { [LIMIT]: usual = "" } = await redis.options([LIMIT]);
  await redis.setOption(LIMIT, String(Number(usual) + MORE));
  try {
    return await work();
  } finally {
    await redis.setOption(LIMIT, usual);
  }
}
