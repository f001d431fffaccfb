import type { EngineLogic } from "#shared/databases/engines/logic-interface.ts";
import { replicaBufferBytesFor } from "./buffers.ts";
import { canRead } from "./data-formats.ts";
import { canSyncPartially, hasDiverged, isPositionExact, withPositions } from "./data-position.ts";
import { DATABASES_OPTION, startOptionsIn } from "./start-options.ts";

export const REDIS_LOGIC: EngineLogic = {
  withPositions,
  isPositionExact,
  hasDiverged,
  canSyncPartially,
  canRead,
  replicaBufferBytes: replicaBufferBytesFor,
  sqlDumps: null,
  restartOptionsIn: (options) =>
    startOptionsIn(options).map((name) => ({ name, needsAllReplicas: name === DATABASES_OPTION })),
};
