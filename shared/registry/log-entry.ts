import type { Envelope } from "./command-envelope.ts";
import type { Change, CommandResult } from "./state.ts";

/** A replicated log entry; structurally identical to the consensus layer's type. */
export interface LogEntry {
  readonly index: number;
  readonly term: number;
  readonly kind: "noop" | "command" | "config";
  /** The log entry's payload: for a `command` entry, an `Envelope` in JSON. */
  readonly data: string;
}

export interface Applied {
  /** The applied command's envelope. Null if the log entry has no command or its envelope cannot be read. */
  readonly envelope: Envelope | null;
  readonly result: CommandResult | null;
  readonly changes: readonly Change[];
  /** True for a retried command or idempotency key: the stored result is returned and nothing changes. */
  readonly repeated: boolean;
  /** Index of the entry that took effect: an earlier one when a command or its key is repeated, else this entry's own. */
  readonly effectIndex: number;
  /** If this version cannot apply the entry: the cause and the remedy. The state is unchanged. */
  readonly halted: string | null;
}
