import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineLogic } from "./logic-interface.ts";
import { POSTGRES_LOGIC } from "./postgres/logic.ts";
import { REDIS_LOGIC } from "./redis/logic.ts";
import { TARANTOOL_LOGIC } from "./tarantool/logic.ts";

export const ENGINE_LOGIC: Readonly<Record<EngineKind, EngineLogic>> = {
  tarantool: TARANTOOL_LOGIC,
  redis: REDIS_LOGIC,
  postgres: POSTGRES_LOGIC,
};
