import type { Locate } from "#agent/databases/engines/untrusted-paths.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { CfgRefused, EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { RedisCommands, TemporaryOverride } from "./typed-command-wrappers.ts";
import { isAofComplete, pollBackgroundSave, type DumpState } from "./save-to-disk.ts";
import type { Info } from "./parse-info.ts";
import { APPEND_ONLY } from "./options.ts";
import type { RedisContext } from "./driver-context-type.ts";

/** Retries start early, because a `safe` database confirms no write without the file, and slow down, because each forks. */
const RETRY_MS = { first: 5000, max: 300_000 };
/** Space needed for a new append-only file, as a multiple of the data size: it doubles before a rewrite. */
const SPACE_FACTOR = 2;

/** Outcome of toggling the append-only file. After `complete` or `off`, Redis's config must be rewritten. */
type Step = "none" | "on" | "complete" | "off";

/**
 * Enables or disables the append-only file (AOF) of a running Redis without ever increasing what a crash could lose.
 * The config file enables the AOF only once it has all data; the AOF is disabled only after an RDB dump.
 */
export class AppendOnlyFile {
  readonly #clock: Clock;
  readonly #locate: Locate;
  #isDesired: boolean | null = null;
  #retryMs = -Infinity;
  #failures = 0;
  readonly #dump: DumpState = { runId: null };
  /** Why the append-only file is not in the desired state. */
  problem: string | null = null;

  constructor(clock: Clock, locate: Locate) {
    this.#locate = locate;
    this.#clock = clock;
  }

  /** Sets whether the append-only file should be enabled. Null leaves it unchanged. */
  setDesired(isDesired: boolean | null): void {
    if (isDesired !== this.#isDesired) this.#retryMs = -Infinity;
    this.#isDesired = isDesired;
  }

  async reconcile(database: RedisContext, info: Info): Promise<Step> {
    const { redis, localState } = database;
    const isOn = info.get("aof_enabled") === "1";
    const isIncomplete = await isInitialWritePending(database, info);
    if (this.#isDesired === null || (isOn === this.#isDesired && !isIncomplete)) {
      [this.problem, this.#failures] = [null, 0];
      return "none";
    }
    if (!isOn) return this.#enable(database, info);
    if (!this.#isDesired) return isIncomplete ? turnOff(redis) : this.#disable(redis);
    if (isAofComplete(info)) {
      await localState.change({ firstAppending: null });
      return "complete";
    }
    if (!hasFailed(info)) return "none";
    this.#fail("Redis could not write the file; see the Redis log");
    return turnOff(redis);
  }

  async #enable({ redis, localState }: RedisContext, info: Info): Promise<Step> {
    if (this.#clock.monotonicMs() < this.#retryMs) return "none";
    const { dir = "", dbfilename = "" } = await redis.options(["dir", "dbfilename"]);
    const missing = await missingBytes(this.#locate, dir, dbfilename, info);
    if (missing > 0)
      return this.#fail(`${dir} needs another ${Math.ceil(missing / 2 ** 20)} MiB of free space`);
    await localState.change({ firstAppending: info.get("run_id") ?? "" });
    try {
      await redis.setOption(APPEND_ONLY, "yes");
    } catch (error) {
      if (!(error instanceof CfgRefused)) throw error;
      return this.#fail("Redis could not create the file; see the Redis log");
    }
    return "on";
  }

  async #disable(redis: RedisCommands): Promise<Step> {
    if (this.#clock.monotonicMs() < this.#retryMs) return "none";
    try {
      if (!(await pollBackgroundSave(redis, this.#dump))) return "none";
    } catch (error) {
      if (error instanceof EngineUnreachable) throw error;
      return this.#fail("still enabled because Redis could not save a snapshot; see the Redis log");
    }
    return turnOff(redis);
  }

  #fail(reason: string): Step {
    this.problem = `append-only file: ${reason}`;
    this.#retryMs = this.#clock.monotonicMs() + backoffMs(this.#failures, RETRY_MS.first, RETRY_MS.max);
    this.#failures += 1;
    return "none";
  }
}

async function turnOff(redis: RedisCommands): Promise<Step> {
  await redis.setOption(APPEND_ONLY, "no");
  return "off";
}

/** Returns config file overrides that keep Redis from starting with an incomplete append-only file. */
export async function incompleteAofOverrides(database: RedisContext): Promise<readonly TemporaryOverride[]> {
  const info = await database.redis.info();
  if (isAofComplete(info) || !(await isInitialWritePending(database, info))) return [];
  const set = (value: string) => ["CONFIG", "SET", APPEND_ONLY, value];
  return [{ set: set("no"), undo: set("yes") }];
}

/** Whether this Redis process has started an append-only file that is not yet known to be complete. */
export async function isInitialWritePending({ localState }: RedisContext, info: Info): Promise<boolean> {
  return info.get("aof_enabled") === "1" && (await localState.read()).firstAppending === info.get("run_id");
}

function hasFailed(info: Info): boolean {
  const isRewritten =
    info.get("aof_rewrite_in_progress") === "1" || info.get("aof_last_bgrewrite_status") !== "err";
  return !isRewritten || info.get("aof_last_write_status") === "err";
}

/** Returns how much more disk space an append-only file would need; 0 if unknown. */
async function missingBytes(locate: Locate, dir: string, dump: string, info: Info): Promise<number> {
  try {
    const directory = await locate(dir);
    const found = await directory
      .below(dump)
      .stat()
      .catch(() => null);
    const saved = found?.size ?? Number(info.get("used_memory_dataset") ?? 0);
    return Math.max(0, saved * SPACE_FACTOR - (await directory.diskSpace()).freeBytes);
  } catch {
    return 0;
  }
}
