import { fileURLToPath } from "node:url";

import {
  isRunning,
  stateChecker,
  outcomeChecker,
  type InstanceState,
  type Outcome,
} from "./response-schemas.ts";
import { readLua, type ControlChannel } from "./control-channel.ts";
import { checkOptions } from "./options.ts";
import { planChange, planStart, type TarantoolInstance } from "./config-plan.ts";
import { parsePosition, formatPosition } from "./vector-clock.ts";
import { parseCfgError } from "./config-errors.ts";
import { conflictOf, reportOf } from "./status-report.ts";
import {
  NotCaughtUp,
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type Engine,
  type EngineDump,
  type Lease,
  type Position,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import {
  ENGINE_RESPONSE_MS_MAX,
  ENGINE_CHANGE_MS_MAX,
  ENGINE_LEASE_RESPONSE_MS_MAX,
} from "#shared/lib/limits.ts";
import type {
  ShardingDriver,
  ShardingOutcome,
  ShardingRequest,
} from "#agent/databases/engines/sharding-interface.ts";
import type { ReportOf } from "#shared/model/engine-status.ts";

/** The startup script that `tarantool` runs in the database's directory. */
export const INIT_FILE = fileURLToPath(new URL("./init.lua", import.meta.url));

interface Options extends Omit<TarantoolInstance, "version"> {
  /** Whether the agent restarts the process, and may therefore add a lease watchdog that kills it. */
  readonly isSupervised?: boolean;
}

/** Driver for a Tarantool that was started with `INIT_FILE`. */
export class TarantoolEngine implements Engine, ShardingDriver {
  readonly promotesWithoutConfigure = false;
  readonly disk = {
    reclaim: async (bytesMax: number): Promise<void> => {
      await this.#execute("reclaim", { bytes_max: bytesMax });
    },
  };
  readonly #options: Options;
  readonly #channel: ControlChannel;
  #queue: Promise<unknown> = Promise.resolve();
  /** The report for the time of the `start` call, in which Tarantool loads or fetches its data and rarely responds. */
  #starting: ReportOf<"tarantool"> | null = null;
  /** The calls of `report` that wait in the queue, maybe behind `start`. */
  readonly #reporters = new Set<(report: ReportOf<"tarantool">) => void>();
  /** The sync attribute that this driver last gave the directory. */
  #syncsNewFiles: boolean | null = null;
  /** Whether the application calls `box.cfg` before muster does, in which case its data cannot be replaced. */
  isSelfConfigured = false;

  constructor(channel: ControlChannel, options: Options) {
    this.#options = options;
    this.#channel = channel;
  }

  report(): Promise<ReportOf<"tarantool">> {
    if (this.#starting !== null) return Promise.resolve(this.#starting);
    return new Promise((resolve, reject) => {
      this.#reporters.add(resolve);
      void this.#enqueue(async () => reportOf(await this.#inspect()))
        .then(resolve, reject)
        .finally(() => this.#reporters.delete(resolve));
    });
  }

  validateOptions(cfg: DesiredEngineState["cfg"]): Promise<void> {
    return this.#enqueue(async () => {
      const options = checkOptions(cfg, this.#options.hostMemoryBytes);
      if (isRunning(await this.#inspect())) await this.#execute("judge", { options });
    });
  }

  configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    return this.#enqueue(() => this.#configure(desired, outdated));
  }

  load(desired: DesiredEngineState): Promise<void> {
    return this.#enqueue(async () => {
      const state = await this.#inspect();
      if (state.status !== "bare") return;
      const start = planStart({ ...this.#options, version: state.version }, { ...desired, replicaSet: null });
      await this.#syncNewFilesFor(desired);
      await this.#start(state, { ...start, is_safe: isSafe(desired), only_loads: true });
    });
  }

  fenceWrites(): Promise<Position | null> {
    return this.#enqueue(async () => {
      const { position } = await this.#execute("seal", {});
      return position === undefined ? null : formatPosition(position);
    });
  }

  /** A restarted Tarantool waits for its agent, so nothing needs to be stored. */
  stopConfirming(): Promise<void> {
    return this.#enqueue(async () => {
      if ((await this.#inspect()).status !== "bare") await this.#execute("stop_confirming", {});
    });
  }

  promote({ after, timeoutMs, lease }: Parameters<Engine["promote"]>[0]): Promise<void> {
    return this.#enqueue(async () => {
      const request = {
        after: after === null ? {} : parsePosition(after),
        timeout: timeoutMs / 1000,
        ...(lease === undefined ? {} : { lease: leaseOf(lease) }),
      };
      await this.#execute("promote", request, timeoutMs + ENGINE_RESPONSE_MS_MAX);
    });
  }

  shard(request: ShardingRequest): Promise<ShardingOutcome> {
    return this.#execute("shard", request, ENGINE_CHANGE_MS_MAX);
  }

  configureRouter(desired: DesiredEngineState): Promise<void> {
    return this.#enqueue(async () => {
      const state = await this.#inspect();
      if (!isRunning(state) || state.own_start === undefined) await this.#configure(desired);
    });
  }

  /** Upgrades Tarantool's system spaces to the running version. Throws `CfgRefused`. */
  async completeUpgrade(): Promise<void> {
    await this.#execute("complete_upgrade", {}, ENGINE_CHANGE_MS_MAX);
  }

  /** Renews the write lease, bypassing the call queue so that a slow change cannot let the lease expire. */
  async renewLease(lease: Lease): Promise<boolean> {
    // If writing the lease file fails, the console call below still renews the lease.
    void this.#channel.storeLease(lease).catch(() => {});
    const outcome = await this.#execute("prolong", leaseOf(lease), ENGINE_LEASE_RESPONSE_MS_MAX);
    return outcome.prolonged ?? false;
  }

  async flush(): Promise<boolean> {
    const { written = false } = await this.#execute("write_out", {});
    return written;
  }

  async dump(): Promise<EngineDump | null> {
    const { dump } = await this.#execute("dump", {});
    if (dump === undefined) return null;
    const { folder: directory, files, position, version, memory } = dump;
    return { directory, files, position: formatPosition(position), version, memoryBytes: memory };
  }

  async releaseDump(): Promise<void> {
    await this.#execute("release_dump", {});
  }

  /** Nothing to do: `configure` disconnects them. */
  async disconnectWriters(): Promise<void> {}

  /** Nothing to reset: the Tarantool driver keeps no state about the data outside the database. */
  async resetDataState(): Promise<void> {}

  /** Waits for the driver's pending calls to Tarantool. The database keeps running. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#queue;
  }

  async #configure(desired: DesiredEngineState, outdated?: AbortSignal): Promise<readonly string[]> {
    let state = await this.#inspect();
    outdated?.throwIfAborted();
    const self: TarantoolInstance = { ...this.#options, version: state.version };
    const isStarted = state.status === "bare";
    if (isStarted) {
      await this.#syncNewFilesFor(desired);
      await this.#start(state, planStart(self, desired));
      state = await this.#inspect();
    }
    if (!isRunning(state)) throw new EngineUnreachable(`Tarantool is not ready yet: ${state.status}`);
    const onlyDeletes = desired.diskLimit !== undefined;
    if (onlyDeletes !== (state.only_deletes === true))
      await this.#execute("limit", { only_deletes: onlyDeletes });
    const { change, names } = planChange(self, state, desired);
    await this.#syncNewFilesFor(desired);
    if (names.length > 0 || change.master !== state.master) {
      await this.#execute("change", change, ENGINE_CHANGE_MS_MAX);
      state = await this.#inspect();
    }
    if (change.follows) requireNotDiverged(state);
    return isStarted ? ["start", ...names] : names;
  }

  /** Must also precede a start, at which Tarantool chooses its `wal_mode` by the directory's attribute. */
  async #syncNewFilesFor(desired: DesiredEngineState): Promise<void> {
    if (isSafe(desired) === this.#syncsNewFiles || this.#options.isSupervised !== true) return;
    await this.#channel.syncNewFiles(isSafe(desired));
    this.#syncsNewFiles = isSafe(desired);
  }

  async #start(bare: InstanceState, request: object): Promise<void> {
    this.#starting = { ...reportOf(bare), configured: true };
    for (const respond of this.#reporters) respond(this.#starting);
    try {
      await this.#execute("start", request, ENGINE_CHANGE_MS_MAX);
    } finally {
      this.#starting = null;
    }
  }

  async #inspect(): Promise<InstanceState> {
    const state = await this.#channel.call("look", {}, ENGINE_RESPONSE_MS_MAX);
    if (!stateChecker.Check(state)) throw new TypeError("Tarantool reported its state in an unknown format");
    if (isRunning(state)) this.isSelfConfigured = state.own_start !== undefined;
    if (state.lacks_watchdog === true && this.#options.isSupervised === true)
      await this.#execute("watch", { source: await readLua("watch.lua") });
    return state;
  }

  async #execute(call: string, request: object, timeoutMs = ENGINE_RESPONSE_MS_MAX): Promise<Outcome> {
    const outcome = await this.#channel.call(call, request, timeoutMs);
    if (!outcomeChecker.Check(outcome))
      throw new TypeError(`Tarantool responded to "${call}" in an unknown format`);
    const { refused, unavailable, behind } = outcome;
    if (refused !== undefined) {
      const { option, reason } = parseCfgError(refused);
      throw new CfgRefused(option, reason);
    }
    if (unavailable !== undefined) throw new EngineUnreachable(unavailable);
    if (behind !== undefined) throw new NotCaughtUp(behind);
    return outcome;
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => undefined);
    return result;
  }
}

function isSafe({ replicaSet }: DesiredEngineState): boolean {
  return replicaSet?.promise === "safe";
}

function requireNotDiverged(state: InstanceState): void {
  const reason = isRunning(state) ? (state.diverged ?? conflictOf(state)) : null;
  if (reason !== null) throw new Diverged(reason);
}

function leaseOf({ term, untilMs }: Lease) {
  return { term, ends: untilMs };
}
