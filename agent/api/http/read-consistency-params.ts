import { AppError } from "#shared/errors/app-error.ts";
import { durationMs } from "#shared/lib/duration.ts";

/** Consistency and blocking options that reads accept in every API. */
export interface ReadOptions {
  /** The response must reflect every write committed before the request. */
  readonly linearizable: boolean;
  /** A registry log index that this agent must have applied before it serves the read. */
  readonly minIndex: Wait | null;
  /** Blocks until the data changes after this index, or until timeout. Index 0 never blocks. */
  readonly changedAfter: Wait | null;
}

interface Wait {
  readonly index: number;
  readonly waitMs: number;
}

const MIN_INDEX_WAIT_MS = 5000;
const BLOCK_WAIT_MS = 5 * 60_000;
const WAIT_MS_MAX = 10 * 60_000;

/**
 * Parses the read options and removes them from the query before the route validates it. Returns null if the read need
 * not wait. Throws `bad_request`.
 *
 * `consistency` and `min_index` are always consumed; `index` only on routes that can block on the registry; `wait` on
 * those routes or together with an index. No emulated API defines these names so far.
 */
export function takeReadOptions(
  query: Record<string, unknown>,
  { blocks }: { readonly blocks: boolean },
): ReadOptions | null {
  const consistency = take(query, "consistency") ?? "default";
  if (consistency !== "linearizable" && consistency !== "default" && consistency !== "stale") {
    throw bad("consistency", "must be one of linearizable, default, stale");
  }
  const linearizable = consistency === "linearizable";
  const minIndex = takeIndex(query, "min_index");
  const changedAfter = blocks ? takeIndex(query, "index") : null;
  if (minIndex === null && changedAfter === null) {
    if (blocks && query["wait"] !== undefined) throw bad("wait", "requires index or min_index");
    return linearizable ? { linearizable, minIndex, changedAfter } : null;
  }
  const wait = take(query, "wait");
  const waitMs = wait === undefined ? null : parseWait(wait);
  return {
    linearizable,
    minIndex: minIndex === null ? null : { index: minIndex, waitMs: waitMs ?? MIN_INDEX_WAIT_MS },
    changedAfter: changedAfter ? { index: changedAfter, waitMs: waitMs ?? BLOCK_WAIT_MS } : null,
  };
}

function takeIndex(query: Record<string, unknown>, name: string): number | null {
  const text = take(query, name);
  if (text === undefined) return null;
  if (!/^\d{1,15}$/.test(text)) throw bad(name, "must be a whole number, 0 or more");
  return Number(text);
}

function take(query: Record<string, unknown>, name: string): string | undefined {
  const value = query[name];
  if (value === undefined) return undefined;
  if (typeof value !== "string") throw bad(name, "must be specified only once");
  delete query[name];
  return value;
}

/** Parses the `wait` parameter into milliseconds. Throws `bad_request`. */
export function parseWait(text: string): number {
  const ms = durationMs(text);
  if (ms === null || ms > WAIT_MS_MAX) {
    throw bad("wait", "must be a duration such as 500ms, 5s or 1m, at most 10m");
  }
  return ms;
}

function bad(field: string, rule: string): AppError {
  return new AppError("bad_request", { field, rule });
}
