import type { RedisCommands } from "./commands.ts";
import type { RedisStateFile } from "./local-state.ts";

/** The command client for one Redis, and the agent's persisted state for it. */
export interface RedisContext {
  readonly redis: RedisCommands;
  readonly localState: RedisStateFile;
}
