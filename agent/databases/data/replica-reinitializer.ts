import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/database-engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Supervisor } from "#agent/host/supervision/supervisor.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import {
  EngineUnreachable,
  type Engine,
  type EngineReport,
} from "#agent/databases/engines/engine-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { EngineStatus, Generation } from "#shared/model/engine-status.ts";
import { hasEnded } from "#shared/registry/records/job.ts";
import { primaryRoleOf } from "#shared/databases/ha/desired-replication-role.ts";
import { retainedDataToRemove } from "#shared/databases/plans/old-data-retention.ts";
import { RetainedCopies, type CopyOnDisk } from "./retained-copies.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ANOTHER_RESYNCS } from "#shared/databases/resync-turns.ts";
import { reserveOf } from "#shared/instances/disk-space-reserve.ts";
import { ResyncTurn } from "./resync-turn.ts";
import { StagedBackup } from "./restore-staging.ts";
import { canFollow } from "#shared/databases/data-formats.ts";
import { describeUnreadable } from "#shared/databases/ha/step-sync-permission.ts";
import { LAG_MS, POLL_MS } from "#shared/databases/ha/timing.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import type { WorkloadPath } from "#agent/lib/files/workload-path.ts";

const CLEANUP_INTERVAL_MS = 60_000;
const RETRY_MS = 15_000;
const FLUSH_POLL_INTERVAL_MS = 200;
const FLUSH_MS_MAX = 3_600_000;
/** SIGTERM is repeated, because Redis ignores it while creating an append-only file. */
export const STOP_OPTIONS = { timeoutMs: 60_000, sigtermIntervalMs: 1000 };
/** The reason recorded with a database's old data when it is set aside to restore a backup. */
export const RESTORE_REASON = "a backup took its place";
/** The obstacle to a resync while the primary is read-only or misses a status request. */
export const PRIMARY_UNAVAILABLE = "the replica cannot resync until the primary accepts writes";

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Pick<Supervisor, "end">;
  readonly engine: Pick<Engine, "report" | "fenceWrites" | "flush" | "resetDataState">;
  readonly localState: LocalStateStore;
  /** Starts the database process. Null for an unmanaged database. */
  readonly run: (() => void) | null;
  readonly data: () => Promise<DataFiles>;
  /** Makes the database start without a replication source. See `HostedEngine`. */
  readonly clearUpstream: () => Promise<void>;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
  readonly statusOf: (uuid: string) => Promise<EngineStatus | null>;
}

/** An explicit request to reinitialize a database, even if it could keep replicating. */
export interface ReinitializeRequest {
  readonly reason: string;
  /** The id of the job that requests the reinitialization, which makes the request idempotent. */
  readonly job: number;
  /** Whether to retain a copy of the database's data when it is reinitialized. */
  readonly keeps: boolean;
  /** Called once: with null when the database has restarted empty, or with the reason why it keeps its data. */
  readonly resolve: (obstacle: string | null) => void;
}

/**
 * Reinitializes a diverged replica: moves its files aside and restarts it empty, to sync from the primary. Also owns
 * process startup, so that a database never starts with partial data.
 */
export class Reinitializer implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #setting: EngineSetting;
  readonly #copies: RetainedCopies;
  readonly staged: StagedBackup;
  readonly turn: ResyncTurn;
  readonly #loop: Loop;
  #queue: Promise<unknown> = Promise.resolve();
  #isRunning = false;
  pendingRequest: ReinitializeRequest | null = null;
  isBusy = false;
  isRestarting = false;
  /** Set while the process must not run. A resync or a restore ends that. */
  isSuspended = false;
  /** Retained copies of the database's earlier data, oldest first. */
  copies: readonly CopyOnDisk[] = [];

  constructor(deps: Deps, setting: EngineSetting) {
    this.#deps = deps;
    this.#setting = setting;
    this.#copies = new RetainedCopies(deps);
    this.staged = new StagedBackup(deps);
    this.turn = new ResyncTurn(deps);
    this.#loop = new Loop(deps, () => this.#reconcile(), {
      onError: (err) => deps.log.error({ err }, "failed to reconcile a database's process"),
    });
  }

  start(): void {
    if (this.#deps.run !== null) this.#loop.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
    await this.#queue;
  }

  /**
   * Restarts the database empty, to sync from the given primary. Resolves with null, or with the reason why it must
   * keep its data for now. Never rejects.
   *
   * @param isDamaged Whether the database may be unable to start.
   */
  reinitialize(
    reason: string,
    primary: string | null,
    signal: AbortSignal,
    isDamaged = false,
  ): Promise<string | null> {
    return this.#enqueue(async () => {
      this.isBusy = true;
      const obstacle = await this.#reinitialize(reason, primary, signal, isDamaged).catch(errorMessage);
      this.pendingRequest?.resolve(obstacle);
      this.pendingRequest = null;
      this.isBusy = false;
      return obstacle;
    });
  }

  /** Whether this agent runs the database, and may change its files. */
  get isManaged(): boolean {
    return this.#deps.run !== null;
  }

  dataBytes(): Promise<number> {
    return this.#copies.dataBytes();
  }

  async isEmpty(): Promise<boolean> {
    return (await this.dataBytes()) === 0;
  }

  /** Stops the process until `resume`. */
  suspend(): Promise<void> {
    return this.#enqueue(async () => {
      [this.isSuspended, this.#isRunning] = [true, false];
      await this.#stop();
    });
  }

  resume(): void {
    if (!this.isSuspended) return;
    this.isSuspended = false;
    this.#loop.wake();
  }

  /** See `HostingOptions.retain`. */
  async retain(directory: WorkloadPath, reason: string): Promise<void> {
    await this.#copies.adopt(directory, this.#copyMetadata(reason));
    this.#loop.wake();
  }

  restart(): Promise<void> {
    return this.#enqueue(async () => {
      try {
        await this.#stop();
      } finally {
        // A failed stop has ended the supervision too.
        await this.#run();
      }
    });
  }

  /** Stops the process, once the read port has had the time to move its clients to another replica. */
  async #stop(): Promise<void> {
    const { registry, localState, clock, supervisor } = this.#deps;
    const { uuid } = localState.current;
    const set = appliedSetOf(registry.state, uuid);
    const isListed = (): boolean =>
      registry.state.masters.get(set?.uuid ?? "")?.readiness?.ready.includes(uuid) === true;
    const untilMs = clock.monotonicMs() + LAG_MS;
    this.isRestarting = true;
    try {
      // The primary may be about to list this replica, on the strength of an earlier report.
      if (set?.readPort !== undefined)
        do await clock.sleep(POLL_MS);
        while (isListed() && clock.monotonicMs() < untilMs);
      await supervisor.end(this.#setting.workDir, STOP_OPTIONS);
    } finally {
      this.isRestarting = false;
    }
  }

  /** Replaces the data with the staged backup, retaining the old data. Returns the failure reason or null. */
  restore(job: number, generation: Generation, signal: AbortSignal): Promise<string | null> {
    return this.#enqueue(async () => {
      this.isBusy = true;
      try {
        await this.#restore(job, generation, signal);
        return null;
      } catch (error) {
        return errorMessage(error);
      } finally {
        this.isBusy = false;
      }
    });
  }

  async #restore(job: number, generation: Generation, signal: AbortSignal): Promise<void> {
    const { localState } = this.#deps;
    const staged = await this.staged.readMetadata();
    if (staged?.job !== job)
      throw new Error("the downloaded backup files are missing; run the restore again");
    await this.#flush(signal, true);
    await localState.change({ follows: null, promoted: null });
    await this.staged.commit(staged, generation);
    this.#isRunning = false;
    await this.#run();
    this.copies = await this.#copies.list();
  }

  /** Completes a possibly interrupted restore, so that the database starts with either the old data or the backup. */
  async #finishRestore(): Promise<void> {
    const { supervisor, engine, localState, log, clearUpstream } = this.#deps;
    const staged = await this.staged.readMetadata();
    if (staged?.generation === undefined) return;
    log.warn({ job: staged.job }, "restoring a database from a backup");
    await supervisor.end(this.#setting.workDir, STOP_OPTIONS);
    await engine.resetDataState();
    await clearUpstream();
    await this.staged.moveIn(staged, async () => {
      const metadata = this.#copyMetadata(RESTORE_REASON);
      if (!(await this.isEmpty())) await this.#copies.setAside(metadata);
    });
    await localState.change({ generation: staged.generation });
    await this.staged.remove();
  }

  async #reinitialize(
    reason: string,
    primary: string | null,
    signal: AbortSignal,
    isDamaged: boolean,
  ): Promise<string | null> {
    const source = primary === null ? null : await this.#deps.reportOf(primary);
    const obstacle = await this.#whyDataMustStay(primary, source, signal);
    if (obstacle !== null) return obstacle;
    if (!(await this.#takeTurn(primary, source, signal))) return ANOTHER_RESYNCS;
    await this.#flush(signal, isDamaged || this.pendingRequest !== null);
    // All data will come from the primary, so adopt its generation: the backup restore its data descends from.
    await this.#restartEmpty(reason, source?.generation, signal);
    return null;
  }

  /** An operator's request waits for no other replica, and data that a restore has replaced is no copy of the database. */
  async #takeTurn(
    primary: string | null,
    source: EngineReport | null,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { uuid } = this.#deps.localState.current;
    if (this.#predates(source)) return true;
    if (this.pendingRequest !== null) {
      this.turn.begin();
      return true;
    }
    const nodes = appliedSetOf(this.#deps.registry.state, uuid)?.nodes.map((node) => node.uuid) ?? [];
    return this.turn.take(
      uuid,
      nodes.filter((node) => node !== uuid && node !== primary),
      signal,
    );
  }

  /** Whether the primary's data is from a later restore than this replica's. */
  #predates(primary: EngineReport | null): boolean {
    return (primary?.generation?.index ?? 0) > (this.#deps.localState.current.generation?.index ?? 0);
  }

  /** Returns why a replica's data must stay for now, or null if no node needs it and a sync source exists. */
  async #whyDataMustStay(
    primary: string | null,
    report: EngineReport | null,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { registry, localState, self, run } = this.#deps;
    const { uuid } = localState.current;
    if (run === null) {
      const { directory, names } = await this.#deps
        .data()
        .catch(() => ({ directory: { text: "its directory" }, names: [] }));
      const files = names.length === 0 ? "its data files" : names.join(", ");
      return `muster does not manage this replica's process; to resync it from the primary, stop it, move ${files} out of ${directory.text}, and start it again`;
    }
    const { whyNotReplaceable } = await this.#deps.data();
    if (whyNotReplaceable !== undefined) return whyNotReplaceable;
    // The local registry may be stale.
    await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
    if (primaryRoleOf(registry.state, uuid, self).type !== "none")
      return "this replica is the primary; switch over to another replica first";
    // The task that requests the resync has checked the external Redis.
    if (this.pendingRequest !== null && appliedSetOf(registry.state, uuid)?.source !== undefined)
      return this.#checkResyncSpace(0);
    if (primary === null || primary === uuid) return "the replica has no primary to resync from";
    if (report?.takesWrites !== true) return PRIMARY_UNAVAILABLE;
    const own = await this.#deps.engine.report().catch(() => null);
    const { engine } = this.#setting;
    if (own !== null && !canFollow(engine, own, report))
      return describeUnreadable(engine, own, report, appliedSetOf(registry.state, uuid));
    // After a restore, even an empty primary is authoritative.
    const isRestored = this.#predates(report);
    if ((report.history ?? []).length === 0 && !isRestored && (own === null || own.history !== undefined))
      return "the replica is not resynced and keeps its data, because the primary is empty";
    return this.#checkResyncSpace(report.dataBytes ?? 0);
  }

  async #checkResyncSpace(primaryBytes: number): Promise<string | null> {
    const { spaceFactor } = await this.#deps.data();
    const ownBytes = await this.#copies.dataBytes();
    const keeps = this.pendingRequest?.keeps ?? true;
    // A replica that has filled its disk must be able to give way to the smaller data of its primary.
    const copyBytes = keeps ? Math.max(ownBytes, primaryBytes) : primaryBytes || ownBytes;
    const shortage = await this.#checkSpace(copyBytes * spaceFactor - (keeps ? 0 : ownBytes));
    return (
      shortage &&
      `${shortage} to retain the old data during a resync; free up space, or discard the old data with \`muster databases resync NODE --discard\``
    );
  }

  /** Rejects if the disk cannot hold a backup in addition to the current data. */
  async requireSpaceFor(backupBytes: number): Promise<void> {
    const shortage = await this.#checkSpace(backupBytes * (await this.#deps.data()).spaceFactor);
    if (shortage !== null)
      throw new Error(`${shortage} to hold the backup in addition to the current data; free up space`);
  }

  /** Frees space by deleting old retained copies if that helps. Returns a message if space is still short. */
  async #checkSpace(bytes: number): Promise<string | null> {
    const { directory } = await this.#deps.data();
    const neededBytes = bytes + reserveOf(await directory.diskSpace());
    const missingBytes = async (): Promise<number> => neededBytes - (await directory.diskSpace()).freeBytes;
    await this.#pruneCopies(await missingBytes());
    if ((await missingBytes()) <= 0) return null;
    const [free, needed] = [(await directory.diskSpace()).freeBytes, neededBytes].map(mib);
    return `${directory.text} has ${free} free but needs ${needed}`;
  }

  async #restartEmpty(
    reason: string,
    generation: Generation | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const { localState, engine, log, clearUpstream } = this.#deps;
    const { pendingRequest } = this;
    signal.throwIfAborted();
    log.warn({ reason }, "reinitializing a database from its primary");
    // Whatever the outcome, the database is not a set member until it replicates from its primary again.
    await localState.change({ follows: null, promoted: null, renewedBy: pendingRequest?.job ?? null });
    this.#isRunning = false;
    try {
      await raceAbort(this.#stop(), signal);
      await engine.resetDataState();
      await clearUpstream();
      await this.#copies.setAside(this.#copyMetadata(reason));
      if (generation !== undefined) await localState.change({ generation });
    } finally {
      // If the agent is stopping, its next run resumes the reinitialization from the state on disk.
      if (!signal.aborted) await this.#run();
    }
    this.copies = await this.#copies.list();
    const copy = this.copies.at(-1);
    if (pendingRequest?.keeps === false && copy !== undefined) await this.#copies.remove(copy.name);
    else
      log.warn({ copy: copy?.path, bytes: copy?.bytes }, "retained a copy of the database's previous data");
    this.copies = await this.#copies.list();
  }

  #copyMetadata(reason: string) {
    const { clock, localState } = this.#deps;
    return { at: clock.now(), reason, engine: this.#setting.engine, uuid: localState.current.uuid };
  }

  /**
   * Fences and flushes the database.
   *
   * @param mayBeDown Whether to tolerate an unreachable database. One that cannot start has nothing in memory.
   */
  async #flush(signal: AbortSignal, mayBeDown: boolean): Promise<void> {
    const { engine, clock } = this.#deps;
    const deadlineMs = clock.monotonicMs() + FLUSH_MS_MAX;
    try {
      await engine.fenceWrites();
      while (!(await engine.flush())) {
        if (clock.monotonicMs() >= deadlineMs)
          throw new Error("the database did not save its data to disk in time");
        await clock.sleep(FLUSH_POLL_INTERVAL_MS, signal);
      }
    } catch (error) {
      if (!mayBeDown || !(error instanceof EngineUnreachable)) throw error;
    }
  }

  /** Finishes pending moves of data files, then starts the database. Rejects without starting it if they fail. */
  async #run(): Promise<void> {
    await this.#copies.finish();
    await this.#finishRestore();
    this.#deps.run?.();
    [this.#isRunning, this.isSuspended] = [true, false];
  }

  /** Removes a staged backup whose job ended before recording the restore in the registry. */
  async #dropStaged(): Promise<void> {
    if (this.staged.isInUse) return;
    const metadata = await this.staged.readMetadata();
    const { jobs, masters } = this.#deps.registry.state;
    const job = metadata === null ? undefined : jobs.get(metadata.job);
    const isAwaited = [...masters.values()].some(
      ({ restore }) => restore?.awaited === true && restore.job === metadata?.job,
    );
    if (metadata === null || (job !== undefined && hasEnded(job) && !isAwaited)) await this.staged.remove();
  }

  #reconcile(): Promise<number> {
    return this.#enqueue(async () => {
      try {
        if (!this.#isRunning && !this.isSuspended) await this.#run();
        await this.#dropStaged();
        await this.#pruneCopies(0);
        return CLEANUP_INTERVAL_MS;
      } catch (err) {
        this.#deps.log.warn({ err }, "failed to maintain a database's data files");
        return RETRY_MS;
      }
    });
  }

  async #pruneCopies(lacksBytes: number): Promise<void> {
    const { clock, log } = this.#deps;
    this.copies = await this.#copies.list();
    const surplus = retainedDataToRemove(this.copies, { nowMs: clock.now(), lacksBytes });
    for (const name of surplus) {
      await this.#copies.remove(name);
      log.info({ name }, "deleted an old copy of a database's data");
    }
    if (surplus.length > 0) this.copies = await this.#copies.list();
  }

  #enqueue<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => undefined);
    return result;
  }
}

function mib(bytes: number): string {
  return `${Math.ceil(bytes / 1024 ** 2)} MiB`;
}
