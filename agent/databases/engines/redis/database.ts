import type { RedisCommands } from "./commands.ts";
import type { RedisMemory } from "./memory.ts";

/** The command client for one Redis, and the agent's persisted state for it. */
export interface Database {
  readonly redis: RedisCommands;
  readonly memory: RedisMemory;
}
