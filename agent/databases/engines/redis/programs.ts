import { firstProgram } from "#agent/programs/find.ts";
import { ENGINES } from "#shared/model/engine-kinds.ts";

/** What a host has of Redis, or of Valkey, which went on from Redis 7.2 with other names for the same programs. */
interface RedisPrograms {
  readonly server: string;
  readonly client: string;
  readonly checkDump: string;
  readonly checkAppendOnly: string;
}

/** Those of the server that is there; of Redis where both are, and where neither is. */
export async function redisPrograms(): Promise<RedisPrograms> {
  return namedLike((await firstProgram(ENGINES.redis.programs))?.name ?? "redis-server");
}

function namedLike(server: string): RedisPrograms {
  const like = (other: string): string => server.replace(/server$/, other);
  return {
    server,
    client: like("cli"),
    checkDump: like("check-rdb"),
    checkAppendOnly: like("check-aof"),
  };
}
