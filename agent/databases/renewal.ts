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

/** How often it is looked which copies there are, and which are to go. Milliseconds. */
const LOOK_EVERY_MS = 60_000;
/** Until what has failed is tried again. Milliseconds. */
const RETRY_MS = 15_000;
/** How often a database is asked whether it has written everything, and how long that may take. Milliseconds. */
const WRITTEN_EVERY_MS = 200;
const WRITTEN_MS_MAX = 3_600_000;
/** How long a process that has nothing left to write may take to end. Redis refuses to while it begins an append-only file, and forgets that it was asked. */
const END = { timeoutMs: 60_000, askEveryMs: 1000 };
/** How often it is asked whether a database that is to get other data is master no more. Milliseconds. */
const RELEASED_EVERY_MS = 100;
/** Why the data from before a restore is kept. */
export const RESTORED = "a backup took its place";
/** What stays free on the disk: a part of it, and no more than that. */
const RESERVE = { part: 0.05, bytesMax: 1024 ** 3 };

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  /** This host. */
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly supervisor: Pick<Supervisor, "end">;
  readonly engine: Pick<Engine, "seal" | "writeOut" | "forget">;
  readonly memory: DatabaseMemory;
  /** Starts the process; null: somebody else does. */
  readonly run: (() => void) | null;
  readonly data: () => Promise<DataFiles>;
  /** See HostedEngine. */
  readonly startAlone: () => Promise<void>;
  /** How that node is, as the agent of its host says; null: it does not answer. */
  readonly reportOf: (uuid: string) => Promise<EngineReport | null>;
}

/** An order to make a database anew although its engine would go on. */
export interface RenewalOrder {
  readonly reason: string;
  /** Of the job that asks for it: it is done once only. */
  readonly job: number;
  /** Whether the data that it has is to be kept beside. */
  readonly keeps: boolean;
  /** Called once: with null when the database runs without data, else with the reason why it keeps its own. */
  readonly answer: (obstacle: string | null) => void;
}

/**
 * Makes a database anew that cannot follow its master with the data that it has: its files are moved aside, and it begins without any and takes
 * those of the master. It starts the process, too: never with a part of its files.
 */
export class Renewal implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #setting: EngineSetting;
  readonly #copies: KeptCopies;
  /** A backup that is to take the place of the data. */
  readonly staged: StagedBackup;
  readonly #rounds: Rounds;
  #turn: Promise<unknown> = Promise.resolve();
  #runs = false;
  /** What somebody has ordered and is not done yet. */
  order: RenewalOrder | null = null;
  /** Whether it is at work on a database. */
  isBusy = false;
  /** The newest last. */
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
   * Resolves with null once the database runs without data, and with the reason when it has to keep its own for now. Never rejects.
   *
   * @param master whose data it is to have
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

  /** Whether there are no data files that anybody could miss. */
  async isEmpty(): Promise<boolean> {
    return (await this.#copies.dataBytes()) === 0;
  }

  /** Ends the process in order, and starts it again with the data that it has. */
  restart(): Promise<void> {
    return this.#inTurn(async () => {
      await this.#deps.supervisor.end(this.#setting.workDir, END);
      await this.#run();
    });
  }

  /** Puts the files that this job has staged in the place of the database's data, which is kept. Resolves as `renew` does. */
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

  /** Completes a restore, from wherever it was broken off: a database starts with the former data or with that of the backup. */
  async #finishRestore(): Promise<void> {
    const { supervisor, engine, memory, clock, log, startAlone } = this.#deps;
    const { engine: kind, workDir } = this.#setting;
    const staged = await this.staged.about();
    if (staged?.generation === undefined) return;
    log.warn({ job: staged.job }, "a database gets the data of a backup");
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
    // Whatever it has from now on comes from there.
    await this.#empty(reason, source?.generation, signal);
    return null;
  }

  /** Why it must not lose its data now. Nobody else may need it, and there has to be other data to take. */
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
    // What this host knows of the set may be old.
    await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
    if (mastershipOf(registry.state, uuid, self).type !== "none")
      return "it is the master of its set; appoint another one first";
    if (master === null || master === uuid) return "it follows nobody whose data it could take";
    if (report?.takesWrites !== true) return "its data stays until its master takes writes";
    // After a restore, that is what the set is to have.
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

  /** Rejects where the disk has no room for a backup beside the data that it takes the place of. */
  async demandRoomFor(backupBytes: number): Promise<void> {
    const lack = await this.#lackOf(backupBytes * (await this.#deps.data()).spread);
    if (lack !== null) throw new Error(`${lack} for it beside the data that it has: make room`);
  }

  /** Makes room by removing older copies where that helps. */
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
    log.warn({ reason }, "a database is made anew with the data of its master");
    // Whatever becomes of this: it is no member of its set until it has followed its master again.
    await memory.change({ follows: null, promoted: null, renewedBy: order?.job ?? null });
    this.#runs = false;
    try {
      await unless(signal, supervisor.end(workDir, END));
      await engine.forget();
      await startAlone();
      await this.#copies.setAside({ at: clock.now(), reason, engine: kind, uuid: memory.known.uuid });
      if (generation !== undefined) await memory.change({ generation });
    } finally {
      // An agent that stops leaves it to its next life, which finds what was done.
      if (!signal.aborted) await this.#run();
    }
    this.copies = await this.#copies.list();
    const copy = this.copies.at(-1);
    if (order?.keeps === false && copy !== undefined) await this.#copies.remove(copy.name);
    else log.warn({ copy: copy?.path, bytes: copy?.bytes }, "the data that a database had is kept");
    this.copies = await this.#copies.list();
  }

  /** One that does not even start has nothing in memory; any other has to answer. */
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

  /** Rejects, and nothing is started, while files are still to be moved. */
  async #run(): Promise<void> {
    await this.#copies.finish();
    await this.#finishRestore();
    this.#deps.run?.();
    this.#runs = true;
  }

  /** What a job has left that ended before it could tell the registry. */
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
        this.#deps.log.warn({ err }, "the data files of a database cannot be looked after");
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
      log.info({ name }, "an older copy of a database's data is removed");
    }
    if (surplus.length > 0) this.copies = await this.#copies.list();
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(work);
    this.#turn = result.catch(() => undefined);
    return result;
  }
}

/** Rejects as soon as the signal is given. */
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
