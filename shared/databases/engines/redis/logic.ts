import type { EngineLogic } from "#shared/databases/engines/logic-interface.ts";
import { replicaBufferBytesFor } from "./buffers.ts";
import { DATABASES_OPTION, startOptionsIn } from "./start-options.ts";

export const REDIS_LOGIC: EngineLogic = {
  replicaBufferBytes: replicaBufferBytesFor,
  restartOptionsIn: (options) =>
    startOptionsIn(options).map((name) => ({ name, needsAllReplicas: name === DATABASES_OPTION })),
};
