import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineDriver } from "./engine-hosting-interface.ts";
import { REDIS } from "./redis/process-setup.ts";
import { TARANTOOL } from "./tarantool/process-setup.ts";

/** The driver for each supported engine. Other per-engine differences are in shared/model/engine-kinds.ts. */
export const DRIVERS: Readonly<Record<EngineKind, EngineDriver>> = { tarantool: TARANTOOL, redis: REDIS };
