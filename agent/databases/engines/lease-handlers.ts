import type { EngineKind } from "#shared/model/engine-kinds.ts";
import { RedisLeases } from "#agent/databases/engines/redis/lease-handler.ts";
import type { RedisRequest } from "#agent/databases/engines/redis/watchdog-messages.ts";
import { LEASES_BY_FILE } from "./lease-file.ts";
import type { LeaseHandler } from "#agent/databases/engines/watchdog/lease-handler-interface.ts";

// The lease watchdog's table of engines. It is separate from supported-engines.ts, whose drivers that process must not load.

/** The requests that drivers send to their own handlers. */
export type HandlerRequest = RedisRequest;

export function createLeaseHandlers(logger: (prefix: string) => (message: string) => void) {
  const redis = new RedisLeases({ logger });
  const handlers: { readonly [Kind in EngineKind]: LeaseHandler<Kind> } = {
    tarantool: LEASES_BY_FILE,
    redis,
    postgres: LEASES_BY_FILE,
  };
  // Redis's requests name no engine, as released agents send them. Those of any other engine must.
  return { handlers, call: (request: HandlerRequest) => redis.call(request) };
}
