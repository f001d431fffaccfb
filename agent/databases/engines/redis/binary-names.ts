import { firstProgram } from "#agent/host/programs/find-program.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

/** Binary names of Redis or of Valkey, a fork of Redis 7.2 that renamed them. */
interface RedisPrograms {
  readonly server: string;
  readonly client: string;
  readonly checkDump: string;
  readonly checkAppendOnly: string;
}

/** Returns the installed server's binary names; Redis's if both or neither of Redis and Valkey are installed. */
export async function redisPrograms(): Promise<RedisPrograms> {
  const server = (await firstProgram(ENGINES.redis.programs))?.name ?? "redis-server";
  const like = (other: string): string => server.replace(/server$/, other);
  return { server, client: like("cli"), checkDump: like("check-rdb"), checkAppendOnly: like("check-aof") };
}
