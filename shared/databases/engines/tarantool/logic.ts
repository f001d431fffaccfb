import type { EngineLogic } from "#shared/databases/engines/logic-interface.ts";

export const TARANTOOL_LOGIC: EngineLogic = {
  // Tarantool serves its replicas from its files.
  replicaBufferBytes: () => 0,
  restartOptionsIn: () => [],
};
