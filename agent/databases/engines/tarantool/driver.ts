// oxlint-disable-next-line no-restricted-imports -- reads muster's own Lua files
import { readFile } from "node:fs/promises";
import { dirname } from "node:path";
import { fileURLToPath } from "node:url";

import type { Locate } from "#agent/databases/engines/locate.ts";
import { noteLease } from "./lease-file.ts";
import { isRunning, looks, outcomes, type Look, type Outcome } from "./answers.ts";
import { AdminConsole } from "./console.ts";
import { checkOptions } from "./options.ts";
import { planChange, planStart, type Database } from "./plan.ts";
import { readPosition, writePosition } from "./position.ts";
import { readRefusal } from "./refusal.ts";
import { conflictOf, reportOf } from "./report.ts";
import {
  Behind,
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type Engine,
  type EngineDump,
  type EngineReport,
  type Lease,
  type Position,
  type WantedEngine,
} from "#agent/databases/engines/engine.ts";
import {
  ENGINE_ANSWER_MS_MAX,
  ENGINE_CHANGE_MS_MAX,
  ENGINE_LEASE_ANSWER_MS_MAX,
} from "#shared/lib/limits.ts";

/** The startup script that `tarantool` runs in the database's directory. */
export const INIT_FILE = fileURLToPath(new URL("./init.lua", import.meta.url));

/** Lua files concatenated in this order; each may use the locals of earlier ones. */
const PROGRAM_PARTS = [
  "kept.lua",
  "versions.lua",
  "snapshots.lua",
  "queue.lua",
  "journal.lua",
  "room.lua",
  "promise.lua",
  "succession.lua",
  "logins.lua",
  "clients.lua",
  "instance.lua",
] as const;

interface Options extends Omit<Database, "version"> {
  /** Allows the operator's `admin.sock` to be a symlink. If absent, no link is followed. */
  readonly locate?: Locate;
  /** The Unix socket that init.lua opens in the database's directory. */
  readonly adminSocket: string;
  /** Rejects with `EngineUnreachable` if a foreign process owns the socket. If absent, any owner is accepted. */
  readonly isOwn?: () => Promise<void>;
}

/** Driver for a Tarantool that was started with `INIT_FILE`. */
export class TarantoolEngine implements Engine {
  readonly #options: Options;
  readonly #console: AdminConsole;
  /** The Lua program sent with every call. The agent plans each change, and this program executes it. */
  #program: Promise<string> | null = null;
  #turn: Promise<unknown> = Promise.resolve();
  /** Whether the application calls `box.cfg` before muster does, in which case its data cannot be replaced. */
  hasOwnStart = false;

  constructor(options: Options) {
    this.#options = options;
    this.#console = new AdminConsole(options.adminSocket, options.locate);
  }

  report(): Promise<EngineReport> {
    return this.#inTurn(async () => reportOf(await this.#look()));
  }

  judge(cfg: WantedEngine["cfg"]): Promise<void> {
    return this.#inTurn(async () => {
      const options = checkOptions(cfg, this.#options.hostMemoryBytes);
      if (isRunning(await this.#look())) await this.#do("judge", { options });
    });
  }

  configure(wanted: WantedEngine, outdated?: AbortSignal): Promise<readonly string[]> {
    return this.#inTurn(() => this.#configure(wanted, outdated));
  }

  load(wanted: WantedEngine): Promise<void> {
    return this.#inTurn(async () => {
      const { status, version } = await this.#look();
      if (status !== "bare") return;
      const start = planStart({ ...this.#options, version }, { ...wanted, replicaSet: null });
      await this.#do("start", { ...start, only_loads: true }, ENGINE_CHANGE_MS_MAX);
    });
  }

  seal(): Promise<Position> {
    return this.#inTurn(async () => {
      const { position = {} } = await this.#do("seal", {});
      return writePosition(position);
    });
  }

  promote({ after, timeoutMs, lease }: Parameters<Engine["promote"]>[0]): Promise<void> {
    return this.#inTurn(async () => {
      const request = {
        after: after === null ? {} : readPosition(after),
        timeout: timeoutMs / 1000,
        ...(lease === undefined ? {} : { lease: leaseOf(lease) }),
      };
      await this.#do("promote", request, timeoutMs + ENGINE_ANSWER_MS_MAX);
    });
  }

  /**
   * Passes the per-role sharding config to vshard or, without vshard, to the application's `muster_apply` function.
   * Returns whether vshard is loaded. Throws `CfgRefused`.
   */
  async shard(sharding: object): Promise<boolean> {
    const { has_vshard: hasVshard = false } = await this.#do("shard", sharding, ENGINE_CHANGE_MS_MAX);
    return hasVshard;
  }

  /** Upgrades Tarantool's system spaces to the running version. Throws `CfgRefused`. */
  async completeUpgrade(): Promise<void> {
    await this.#do("complete_upgrade", {}, ENGINE_CHANGE_MS_MAX);
  }

  /** Bypasses the call queue, so that a slow change cannot let the lease expire. */
  async prolong(lease: Lease): Promise<boolean> {
    // If writing the lease file fails, the console call below still renews the lease.
    void noteLease(dirname(this.#options.adminSocket), lease).catch(() => {});
    const { prolonged = false } = await this.#do("prolong", leaseOf(lease), ENGINE_LEASE_ANSWER_MS_MAX);
    return prolonged;
  }

  async writeOut(): Promise<boolean> {
    const { written = false } = await this.#do("write_out", {});
    return written;
  }

  async dump(): Promise<EngineDump | null> {
    const { dump } = await this.#do("dump", {});
    if (dump === undefined) return null;
    const { folder, files, position, version, memory } = dump;
    return { folder, files, position: writePosition(position), version, memoryBytes: memory };
  }

  async releaseDump(): Promise<void> {
    await this.#do("release_dump", {});
  }

  /** Does nothing: this driver keeps no state about the data outside the database. */
  async forget(): Promise<void> {}

  /** Waits for pending calls. The database keeps running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#turn;
  }

  async #configure(wanted: WantedEngine, outdated?: AbortSignal): Promise<readonly string[]> {
    let look = await this.#look();
    outdated?.throwIfAborted();
    const self: Database = { ...this.#options, version: look.version };
    const isStarted = look.status === "bare";
    if (isStarted) {
      await this.#do("start", planStart(self, wanted), ENGINE_CHANGE_MS_MAX);
      look = await this.#look();
    }
    if (!isRunning(look)) throw new EngineUnreachable(`it is not ready yet: ${look.status}`);
    const { change, names } = planChange(self, look, wanted);
    if (names.length > 0 || change.master !== look.master) {
      await this.#do("change", change, ENGINE_CHANGE_MS_MAX);
      look = await this.#look();
    }
    if (change.follows) refuseDiverged(look);
    return isStarted ? ["start", ...names] : names;
  }

  async #look(): Promise<Look> {
    const look = await this.#ask("look", {}, ENGINE_ANSWER_MS_MAX);
    if (!looks.Check(look)) throw new TypeError("the database describes itself in an unknown form");
    if (isRunning(look)) this.hasOwnStart = look.own_start !== undefined;
    return look;
  }

  async #do(call: string, request: object, timeoutMs = ENGINE_ANSWER_MS_MAX): Promise<Outcome> {
    const outcome = await this.#ask(call, request, timeoutMs);
    if (!outcomes.Check(outcome)) throw new TypeError(`the database answers ${call} in an unknown form`);
    const { refused, unavailable, behind } = outcome;
    if (refused !== undefined) {
      const { option, reason } = readRefusal(refused);
      throw new CfgRefused(option, reason);
    }
    if (unavailable !== undefined) throw new EngineUnreachable(unavailable);
    if (behind !== undefined) throw new Behind(behind);
    return outcome;
  }

  async #ask(call: string, request: object, timeoutMs: number): Promise<unknown> {
    this.#program ??= readProgram();
    await this.#options.isOwn?.();
    return this.#console.run(await this.#program, [call, request], timeoutMs);
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(work);
    this.#turn = result.catch(() => undefined);
    return result;
  }
}

async function readProgram(): Promise<string> {
  const parts = PROGRAM_PARTS.map((name) => readFile(new URL(`./${name}`, import.meta.url), "utf8"));
  return (await Promise.all(parts)).join("");
}

/** Throws `Diverged` if the database's data conflicts with its primary's. */
function refuseDiverged(look: Look): void {
  const reason = isRunning(look) ? (look.diverged ?? conflictOf(look)) : null;
  if (reason !== null) throw new Diverged(reason);
}

function leaseOf({ term, untilMs }: Lease) {
  return { term, ends: untilMs };
}
