import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineDriver } from "./kind.ts";
import { REDIS } from "./redis/kind.ts";
import { TARANTOOL } from "./tarantool/kind.ts";

/** The driver for each supported engine. Other per-engine differences are in shared/model/engine-kinds.ts. */
export const DRIVERS: Readonly<Record<EngineKind, EngineDriver>> = { tarantool: TARANTOOL, redis: REDIS };
