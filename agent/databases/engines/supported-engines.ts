import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineDriver } from "./engine-hosting-interface.ts";
import { POSTGRES } from "./postgres/process-setup.ts";
import { REDIS } from "./redis/process-setup.ts";
import { TARANTOOL } from "./tarantool/process-setup.ts";
import type { ImportDriver } from "./import-interface.ts";

/** The driver for each supported engine. Other per-engine differences are in shared/model/engine-kinds.ts. */
export const DRIVERS: Readonly<Record<EngineKind, EngineDriver>> = {
  tarantool: TARANTOOL,
  redis: REDIS,
  postgres: POSTGRES,
};

/** Throws if the engine can import nothing. */
export function importDriverOf(kind: EngineKind): ImportDriver {
  const { imports } = DRIVERS[kind];
  if (imports === null) throw new Error(`an RDB file is for Redis, but this database runs ${kind}`);
  return imports;
}
