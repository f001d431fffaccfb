import { once } from "node:events";

import type { Clock } from "#agent/ports/clock.ts";
import type { EngineSetting } from "#agent/ports/engines.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { spaceUnder } from "#agent/files/space.ts";
import { Rounds } from "#agent/supervision/rounds.ts";
import type { Supervisor } from "#agent/supervision/supervisor.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import { EngineUnreachable, type Engine, type EngineReport } from "#agent/databases/engines/engine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Generation } from "#shared/model/engines.ts";
import { hasEnded } from "#shared/registry/records/job.ts";
import { mastershipOf } from "#shared/databases/assignment.ts";
import { copiesToRemove } from "#shared/databases/copies.ts";
import { KeptCopies, type CopyOnDisk } from "./kept-copies.ts";
import type { DatabaseMemory } from "./memory.ts";
import { StagedBackup } from "./staged-backup.ts";

/** Interval between checks for retained data copies to delete. */
const LOOK_EVERY_MS = 60_000;
const RETRY_MS = 15_000;
/** Poll interval and timeout while a database flushes its data to disk. */
const WRITTEN_EVERY_MS = 200;
const WRITTEN_MS_MAX = 3_600_000;
/**
 * Stop timeout for a flushed process. The signal is repeated, because Redis ignores it while creating an append-only
 * file.
 */
const END = { timeoutMs: 60_000, askEveryMs: 1000 };
/** Interval between checks of whether a database to be restored has released the primary role. */
const RELEASED_EVERY_MS = 100;
/** The reason recorded with data that is retained because of a restore. */
export const RESTORED = "a backup took its place";
/** Disk space to leave free: a fraction of the disk, up to a maximum. */
const RESERVE = { part: 0.05, bytesMax: 1024 ** 3 };

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  /** This host's member id. */
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Pick<Supervisor, "end">;
  readonly engine: Pick<Engine, "seal" | "writeOut" | "forget">;
  readonly memory: DatabaseMemory;
  /** Starts the process. Null for an unmanaged database. */
  readonly run: (() => void) | null;
  readonly data: () => Promise<DataFiles>;
  /** Makes the database start without a replication source. See `HostedEngine`. */
  readonly startAlone: () => Promise<void>;
  /** Returns a node's report from its host's agent, or null if there is no response. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
}

/** An explicit request to reinitialize a database, even if it could keep replicating. */
export interface RenewalOrder {
  readonly reason: string;
  /** The requesting job's id, which makes the request idempotent. */
  readonly job: number;
  /** Whether to retain a copy of the current data. */
  readonly keeps: boolean;
  /** Called once: with null when the database has restarted empty, or with the reason why it keeps its data. */
  readonly answer: (obstacle: string | null) => void;
}

/**
 * Reinitializes a diverged replica: moves its files aside and restarts it empty, to sync from the primary. Also owns
 * process startup, so that a database never starts with partial data.
 */
export class Renewal implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #setting: EngineSetting;
  readonly #copies: KeptCopies;
  /** The backup staged to replace the data. */
  readonly staged: StagedBackup;
  readonly #rounds: Rounds;
  #turn: Promise<unknown> = Promise.resolve();
  #runs = false;
  order: RenewalOrder | null = null;
  /** Whether a reinitialization or restore is in progress. */
  isBusy = false;
  /** Retained copies of earlier data, oldest first. */
  copies: readonly CopyOnDisk[] = [];

  constructor(deps: Deps, setting: EngineSetting) {
    this.#deps = deps;
    this.#setting = setting;
    this.#copies = new KeptCopies(deps);
    this.staged = new StagedBackup(deps);
    this.#rounds = new Rounds(deps, () => this.#look());
  }

  start(): void {
    if (this.#deps.run !== null) this.#rounds.start();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rounds[Symbol.asyncDispose]();
    await this.#turn;
  }

  /**
   * Restarts the database empty, to sync from the given primary. Resolves with null, or with the reason why it must
   * keep its data for now. Never rejects.
   */
  renew(reason: string, master: string | null, signal: AbortSignal): Promise<string | null> {
    return this.#inTurn(async () => {
      this.isBusy = true;
      const obstacle = await this.#renew(reason, master, signal).catch((error: unknown) =>
        error instanceof Error ? error.message : String(error),
      );
      this.order?.answer(obstacle);
      this.order = null;
      this.isBusy = false;
      return obstacle;
    });
  }

  /** Whether this agent runs the database, and may change its files. */
  get isManaged(): boolean {
    return this.#deps.run !== null;
  }

  /** Whether the database has no data on disk. */
  async isEmpty(): Promise<boolean> {
    return (await this.#copies.dataBytes()) === 0;
  }

  /** Restarts the process gracefully, keeping its data. */
  restart(): Promise<void> {
    return this.#inTurn(async () => {
      await this.#deps.supervisor.end(this.#setting.workDir, END);
      await this.#run();
    });
  }

  /**
   * Replaces the data with the job's staged backup, retaining the old data. Resolves with null or the failure reason.
   */
  restore(job: number, generation: Generation, signal: AbortSignal): Promise<string | null> {
    return this.#inTurn(async () => {
      this.isBusy = true;
      try {
        await this.#restore(job, generation, signal);
        return null;
      } catch (error) {
        return error instanceof Error ? error.message : String(error);
      } finally {
        this.isBusy = false;
      }
    });
  }

  async #restore(job: number, generation: Generation, signal: AbortSignal): Promise<void> {
    const { registry, self, clock, memory } = this.#deps;
    while (mastershipOf(registry.state, memory.known.uuid, self).type !== "none")
      await clock.sleep(RELEASED_EVERY_MS, signal);
    const staged = await this.staged.about();
    if (staged?.job !== job)
      throw new Error("the files of the backup are not beside its data any more: restore it once more");
    await this.#writeOut(signal, true);
    await memory.change({ follows: null, promoted: null });
    await this.staged.order(staged, generation);
    this.#runs = false;
    await this.#run();
    this.copies = await this.#copies.list();
  }

  /** Completes a possibly interrupted restore, so that the database starts with either the old data or the backup. */
  async #finishRestore(): Promise<void> {
    const { supervisor, engine, memory, clock, log, startAlone } = this.#deps;
    const { engine: kind, workDir } = this.#setting;
    const staged = await this.staged.about();
    if (staged?.generation === undefined) return;
    log.warn({ job: staged.job }, "restoring a database from a backup");
    await supervisor.end(workDir, END);
    await engine.forget();
    await startAlone();
    await this.staged.moveIn(staged, async () => {
      const about = { at: clock.now(), reason: RESTORED, engine: kind, uuid: memory.known.uuid };
      if (!(await this.isEmpty())) await this.#copies.setAside(about);
    });
    await memory.change({ generation: staged.generation });
    await this.staged.remove();
  }

  async #renew(reason: string, master: string | null, signal: AbortSignal): Promise<string | null> {
    const source = master === null ? null : await this.#deps.reportOf(master);
    const obstacle = await this.#obstacle(master, source, signal);
    if (obstacle !== null) return obstacle;
    // All data will come from the primary, so adopt its restore generation.
    await this.#empty(reason, source?.generation, signal);
    return null;
  }

  /** Returns why the data must not be discarded now, or null. No node may need it, and a sync source must exist. */
  async #obstacle(
    master: string | null,
    report: EngineReport | null,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { registry, memory, self, run } = this.#deps;
    const { uuid } = memory.known;
    if (run === null) {
      const { folder, names } = await this.#deps
        .data()
        .catch(() => ({ folder: { text: "its directory" }, names: [] }));
      const files = names.length === 0 ? "its data files" : names.join(", ");
      return `muster does not run it: end it, move ${files} out of ${folder.text}, and start it; it then joins with the data of its master`;
    }
    const { bound } = await this.#deps.data();
    if (bound !== undefined) return bound;
    // The local registry may be stale.
    await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
    if (mastershipOf(registry.state, uuid, self).type !== "none")
      return "it is the master of its set; appoint another one first";
    if (master === null || master === uuid) return "it follows nobody whose data it could take";
    if (report?.takesWrites !== true) return "its data stays until its master takes writes";
    // After a restore, even an empty primary is authoritative.
    const isRestored = (report.generation?.index ?? 0) > (memory.known.generation?.index ?? 0);
    if ((report.history ?? []).length === 0 && !isRestored) return "its data stays, as its master has none";
    return this.#lackOfRoom(report.dataBytes ?? 0);
  }

  async #lackOfRoom(masterBytes: number): Promise<string | null> {
    const { spread } = await this.#deps.data();
    const ownBytes = await this.#copies.dataBytes();
    const keeps = this.order?.keeps ?? true;
    const lack = await this.#lackOf(Math.max(ownBytes, masterBytes) * spread - (keeps ? 0 : ownBytes));
    return (
      lack &&
      `its data stays, as ${lack} to keep a copy of it: make room, or do without (muster databases renew NODE --discard)`
    );
  }

  /** Rejects if the disk cannot hold a backup in addition to the current data. */
  async demandRoomFor(backupBytes: number): Promise<void> {
    const lack = await this.#lackOf(backupBytes * (await this.#deps.data()).spread);
    if (lack !== null) throw new Error(`${lack} for it beside the data that it has: make room`);
  }

  /** Frees space by deleting old retained copies if that helps. Returns a message if space is still short. */
  async #lackOf(bytes: number): Promise<string | null> {
    const folder = (await this.#deps.data()).folder.text;
    const { totalBytes } = await spaceUnder(folder);
    const neededBytes = bytes + Math.min(totalBytes * RESERVE.part, RESERVE.bytesMax);
    const lacks = async (): Promise<number> => neededBytes - (await spaceUnder(folder)).freeBytes;
    await this.#tidy(await lacks());
    if ((await lacks()) <= 0) return null;
    const [free, needed] = [(await spaceUnder(folder)).freeBytes, neededBytes].map(mib);
    return `${folder} has ${free} left and needs ${needed}`;
  }

  async #empty(reason: string, generation: Generation | undefined, signal: AbortSignal): Promise<void> {
    const { supervisor, memory, engine, clock, log, startAlone } = this.#deps;
    const { engine: kind, workDir } = this.#setting;
    const { order } = this;
    await this.#writeOut(signal);
    log.warn({ reason }, "reinitializing a database from its primary");
    // Whatever the outcome, the database is not a set member until it replicates from its primary again.
    await memory.change({ follows: null, promoted: null, renewedBy: order?.job ?? null });
    this.#runs = false;
    try {
      await unless(signal, supervisor.end(workDir, END));
      await engine.forget();
      await startAlone();
      await this.#copies.setAside({ at: clock.now(), reason, engine: kind, uuid: memory.known.uuid });
      if (generation !== undefined) await memory.change({ generation });
    } finally {
      // If the agent is stopping, its next run resumes from the state on disk.
      if (!signal.aborted) await this.#run();
    }
    this.copies = await this.#copies.list();
    const copy = this.copies.at(-1);
    if (order?.keeps === false && copy !== undefined) await this.#copies.remove(copy.name);
    else
      log.warn({ copy: copy?.path, bytes: copy?.bytes }, "retained a copy of the database's previous data");
    this.copies = await this.#copies.list();
  }

  /**
   * Fences and flushes the database. An explicit request tolerates an unreachable one, since a database that cannot
   * start has nothing in memory.
   */
  async #writeOut(signal: AbortSignal, isOrdered = this.order !== null): Promise<void> {
    const { engine, clock } = this.#deps;
    const lateMs = clock.monotonicMs() + WRITTEN_MS_MAX;
    try {
      await engine.seal();
      while (!(await engine.writeOut())) {
        if (clock.monotonicMs() >= lateMs) throw new Error("it does not write its data to the disk in time");
        await clock.sleep(WRITTEN_EVERY_MS, signal);
      }
    } catch (error) {
      if (!isOrdered || !(error instanceof EngineUnreachable)) throw error;
    }
  }

  /** Finishes pending file moves, then starts the process. Rejects without starting it if they fail. */
  async #run(): Promise<void> {
    await this.#copies.finish();
    await this.#finishRestore();
    this.#deps.run?.();
    this.#runs = true;
  }

  /** Removes a staged backup whose job ended before recording the restore in the registry. */
  async #dropStaged(): Promise<void> {
    if (this.staged.isInUse) return;
    const about = await this.staged.about();
    const { jobs, masters } = this.#deps.registry.state;
    const job = about === null ? undefined : jobs.get(about.job);
    const isAwaited = [...masters.values()].some(
      ({ restore }) => restore?.awaited === true && restore.job === about?.job,
    );
    if (about === null || (job !== undefined && hasEnded(job) && !isAwaited)) await this.staged.remove();
  }

  #look(): Promise<number> {
    return this.#inTurn(async () => {
      try {
        if (!this.#runs) await this.#run();
        await this.#dropStaged();
        await this.#tidy(0);
        return LOOK_EVERY_MS;
      } catch (err) {
        this.#deps.log.warn({ err }, "failed to maintain a database's data files");
        return RETRY_MS;
      }
    });
  }

  async #tidy(lacksBytes: number): Promise<void> {
    const { clock, log } = this.#deps;
    this.copies = await this.#copies.list();
    const surplus = copiesToRemove(this.copies, { nowMs: clock.now(), lacksBytes });
    for (const name of surplus) {
      await this.#copies.remove(name);
      log.info({ name }, "deleted an old copy of a database's data");
    }
    if (surplus.length > 0) this.copies = await this.#copies.list();
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(work);
    this.#turn = result.catch(() => undefined);
    return result;
  }
}

/** Waits for `work`, but rejects as soon as the signal aborts. */
async function unless(signal: AbortSignal, work: Promise<void>): Promise<void> {
  const over = new AbortController();
  const stopped = once(signal, "abort", { signal: over.signal }).then(() => signal.throwIfAborted());
  try {
    await Promise.race([work, stopped]);
  } finally {
    over.abort();
  }
}

function mib(bytes: number): string {
  return `${Math.ceil(bytes / 1024 ** 2)} MiB`;
}
