import {
  Diverged,
  StillLoading,
  type DesiredEngineState,
  type Peer,
} from "#agent/databases/engines/engine-interface.ts";
import { ENGINE_CALL_MS } from "#shared/lib/limits.ts";
import { postgresOptionsOf } from "#shared/model/postgres-options.ts";
import type { Configuration } from "./configuration.ts";
import type { DataTask, GuardState } from "./guard/messages.ts";
import type { Replica } from "./replica.ts";
import type { Snapshot } from "./status-report.ts";

const TASK_POLL_MS = 100;

interface Deps {
  readonly replica: Replica;
  readonly configuration: Configuration;
}

/** Gives a replica its data, and starts the server on it. What takes longer than `waitMs` throws `StillLoading`, and goes on. */
export class DataSetup {
  readonly #replica: Replica;
  readonly #configuration: Configuration;
  readonly #waitMs: number;
  /** Whether the guard's `failure` is from a task whose caller has yet to learn of it. */
  #awaitsTask = false;

  constructor({ replica, configuration }: Deps, { waitMs }: { readonly waitMs: number }) {
    this.#replica = replica;
    this.#configuration = configuration;
    this.#waitMs = waitMs;
  }

  forgetTask(): void {
    this.#awaitsTask = false;
  }

  async create(desired: DesiredEngineState, primary: Peer | null): Promise<void> {
    await this.#awaitTask();
    if ((await this.#replica.state()).hasData) return;
    if (primary === null) {
      if (desired.replicaSet?.exists === true)
        throw new Error("the replica has no data, and no primary to copy it from; restore a backup");
      return this.runTask({ type: "initialize", major: postgresOptionsOf(desired.cfg).major });
    }
    const { major, isInRecovery } = await this.#replica.control.inspectPeer(primary.address, desired);
    if (isInRecovery) throw new Error("the replica cannot copy its data until the primary accepts writes");
    await this.runTask({
      type: "clone",
      major,
      source: this.#configuration.connectionStringTo(primary, desired),
    });
  }

  async runTask(task: DataTask): Promise<void> {
    this.#awaitsTask = true;
    await this.#replica.guard({ type: "begin", task });
    await this.#awaitTask();
  }

  async #awaitTask(): Promise<void> {
    const ended = await this.#replica.poll(
      this.#waitMs,
      async () => {
        const state = await this.#replica.state();
        return state.task === null ? state : null;
      },
      TASK_POLL_MS,
    );
    if (ended === null) throw new StillLoading();
    this.#throwTaskFailure(ended);
  }

  #throwTaskFailure({ failure }: GuardState): void {
    const wasAwaited = this.#awaitsTask;
    this.#awaitsTask = false;
    if (wasAwaited && failure !== null)
      throw failure.isFinal ? new Diverged(failure.message) : new Error(failure.message);
  }

  /** Starts the server unless it runs, and waits until it has read its WAL. */
  async start(): Promise<Snapshot> {
    const state = await this.#replica.state();
    if (state.task === null) this.#throwTaskFailure(state);
    if (state.server === null) await this.#replica.guard({ type: "start" }, ENGINE_CALL_MS);
    const snapshot = await this.#replica.poll(this.#waitMs, async () => {
      const now = await this.#replica.look();
      // A suspended server waits for a renewal or a fence, and the latter needs the driver's queue.
      return now.server === null && now.guard.primary?.hasLapsed !== true ? null : now;
    });
    if (snapshot === null || snapshot.server === null) throw new StillLoading();
    // Until then, the rewound WAL marks the data as possibly inconsistent.
    if (snapshot.guard.hasRewoundWal) await this.#replica.control.retainRewoundWal();
    return snapshot;
  }
}
