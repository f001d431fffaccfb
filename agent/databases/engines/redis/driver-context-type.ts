import type { RedisCommands } from "./typed-command-wrappers.ts";
import type { RedisStateFile } from "./local-state.ts";

export interface RedisContext {
  readonly redis: RedisCommands;
  readonly localState: RedisStateFile;
}
