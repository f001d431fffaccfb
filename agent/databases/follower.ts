import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type Engine,
  type WantedEngine,
} from "#agent/databases/engines/engine.ts";
import type { OpenLogins } from "#shared/registry/queries/logins.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/configuration.ts";
import { assignmentOf, type Assignment } from "#shared/databases/assignment.ts";
import { nameIn } from "#shared/databases/naming.ts";
import { isFormer } from "#shared/databases/generations.ts";
import type { DatabaseMemory } from "./memory.ts";
import type { Renewal } from "./renewal.ts";
import { Rounds } from "#agent/supervision/rounds.ts";

// Only what differs is changed; what an engine refuses leaves it as it was. A database in no replica set is left alone, and one that is
// `off` neither replicates nor takes writes. Applications log in as `user`, databases among themselves as `repl_user`. Where another
// program has the port of a managed Redis, nothing there is changed. A managed database that is taken out of the settings goes on by
// itself.

/** How often a database is compared with what it is to be although nothing has changed. Milliseconds. */
const LOOK_EVERY_MS = 30_000;
/** How often a database that has to follow another master asks whether that one is ready. Milliseconds. */
const MASTER_EVERY_MS = 300;
/** How often it is looked whether a set can begin after all. Milliseconds. */
const RIVALS_EVERY_MS = 3000;
/** A process that has started this often without following its configuration ends because of it. */
const STARTS_MAX = 3;
/** Wait after the first failure; doubles up to the longest. Milliseconds. */
const FIRST_WAIT_MS = 250;
const LONGEST_WAIT_MS = 15_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "configure" | "load" | "promotesAsItIs" | "dismissWriters">;
  readonly memory: DatabaseMemory;
  readonly renewal: Pick<Renewal, "order" | "renew" | "restore" | "isEmpty">;
  readonly openLogins?: OpenLogins;
  /** Whether that node takes writes now. */
  readonly isMaster: (uuid: string) => Promise<boolean>;
  /** Which two databases of its set have different data, in words; null: none. */
  readonly rivals: () => Promise<string | null>;
  /** Why another host has this database, in words; null: it is here. */
  readonly elsewhere: () => string | null;
}

/** Makes one database what the applied configuration wants, by difference. It never lets it take writes. */
export class Follower implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #rounds: Rounds;
  #failures = 0;
  /** The engine has refused its options, or ended with them. */
  #refused: number | null = null;
  /** Whether the process has ended with them. What was only refused may be taken at its next start. */
  #isDeadly = false;
  /** Given once another process has the place of the one that has refused. */
  #replaced = new AbortController();
  /** Of the process, since it last followed its configuration. */
  #starts = 0;
  /** Until when it is left as it was made last: see #mayWait. Null: it may be anything by now. */
  #made: { untilMs: number | null } | null = null;
  #wakes = 0;
  /** The last mastership of another one to which its clients were sent. */
  #dismissedFor: number | null = null;
  /** The version that the database follows; null: none. */
  applied: number | null = null;
  /** Why it does not follow the newest one. */
  error: string | null = null;
  /** Whether its data differs from that of its master, as far as it has found out. */
  hasDiverged = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#rounds = new Rounds(deps, (signal) => this.#round(signal));
  }

  /** The version whose options the database does not take; null: none. */
  get refused(): number | null {
    return this.#refused;
  }

  start(): void {
    this.#rounds.start();
  }

  /** The database may have changed. */
  wake(): void {
    this.#made = null;
    this.#wakes += 1;
    this.hear();
  }

  /** The registry has changed. */
  hear(): void {
    this.#failures = 0;
    this.#rounds.wake();
  }

  /** The process of the database has started, or was found running. */
  started(): void {
    this.#starts += 1;
    if (!this.#isDeadly && this.#refused !== null) {
      // It was the former process that refused.
      this.#refused = null;
      this.error = null;
      this.#replaced.abort(new EngineUnreachable("it has started anew"));
      this.#replaced = new AbortController();
    }
    this.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#rounds[Symbol.asyncDispose]();
  }

  async #round(signal: AbortSignal): Promise<number> {
    const { registry, log, memory, openLogins, elsewhere } = this.#deps;
    const reason = elsewhere();
    if (reason !== null) {
      if (reason !== this.error) log.warn({ reason }, "a database is left alone");
      this.applied = null;
      this.error = reason;
      return LOOK_EVERY_MS;
    }
    const assignment = assignmentOf(registry.state, memory.known.uuid, openLogins);
    if (assignment === null) {
      this.applied = null;
      this.error = null;
      return LOOK_EVERY_MS;
    }
    try {
      const waitMs = (await this.#restore(assignment, signal)) ?? (await this.#follow(assignment));
      this.#failures = 0;
      return waitMs;
    } catch (error) {
      const { renewal } = this.#deps;
      const isOrdered = error instanceof Diverged && renewal.order !== null;
      // That somebody has asked for new data is no fault of the database.
      if (!isOrdered) this.error = error instanceof Error ? error.message : String(error);
      if (error instanceof Diverged) {
        this.hasDiverged = !isOrdered;
        const obstacle = await renewal.renew(error.message, assignment.master, signal);
        if (obstacle === null) {
          this.applied = null;
          this.hasDiverged = false;
        }
        // Whoever has ordered it has heard of the obstacle.
        if (obstacle === null || isOrdered) return 0;
        this.error += `; ${obstacle}`;
      }
      this.#failures += 1;
      const isDeadly = this.#starts >= STARTS_MAX;
      if ((error instanceof CfgRefused || isDeadly) && this.#refused !== assignment.version) {
        this.#refused = assignment.version;
        this.#isDeadly = isDeadly;
        return 0;
      }
      const waitMs =
        error instanceof CfgRefused || error instanceof Diverged
          ? LOOK_EVERY_MS
          : Math.min(FIRST_WAIT_MS * 2 ** (this.#failures - 1), LONGEST_WAIT_MS);
      log.warn(
        { err: error, version: assignment.version, waitMs },
        "a database does not follow its configuration",
      );
      return waitMs;
    }
  }

  /**
   * What a restore of its set asks of a database: to take the data of the backup, or to give up its own for that. Null: nothing. Meanwhile it follows
   * nobody, for whoever it followed may have other data next.
   */
  async #restore({ replicaset, following }: Assignment, signal: AbortSignal): Promise<number | null> {
    const { registry, engine, memory, renewal } = this.#deps;
    const { uuid, generation } = memory.known;
    const master = registry.state.masters.get(replicaset);
    const own = following(uuid);
    const set = own?.replicaSet ?? null;
    if (master?.restore === undefined || own === null || set === null || set.isOff === true) return null;
    const { restore } = master;
    const isChosen = restore.awaited === true && restore.node === uuid;
    if (!isFormer(master, generation)) {
      if (!isChosen) return null;
      // Until it tells what it has, nobody lets it take writes.
      await engine.load(own);
      this.error = "it has the data of a backup, and takes writes in a moment";
      return MASTER_EVERY_MS;
    }
    const needed = { replicaset, index: restore.index };
    if (isChosen) {
      this.error = "it gets the data of a backup";
      const obstacle = await renewal.restore(restore.job, needed, signal);
      if (obstacle !== null) throw new Error(`it cannot get the data of a backup: ${obstacle}`);
      return 0;
    }
    if (await renewal.isEmpty()) {
      await memory.change({ generation: needed });
      return null;
    }
    // What it has in memory only is kept, too.
    if (renewal.order === null) await engine.load(own);
    if (master.node !== null && (await this.#deps.isMaster(master.node)))
      throw new Diverged("it has the data from before a backup was restored");
    await engine.configure({
      ...own,
      replicaSet: { ...set, peers: [], exists: true, isOff: true },
    });
    const applied = appliedConfiguration(registry.state);
    const name =
      applied === null ? restore.node : nameIn(applied, appliedSetOf(registry.state, uuid), restore.node);
    this.error = `its set waits for ${name}, which got a backup; if that is gone for good, restore the backup to another one: muster databases restore`;
    return MASTER_EVERY_MS;
  }

  async #follow(assignment: Assignment): Promise<number> {
    const { engine, log, memory, renewal } = this.#deps;
    const { version, replicaset } = assignment;
    await this.#dismissWriters(replicaset);
    if (this.#mayWait(assignment)) return MASTER_EVERY_MS;
    const master = await this.#masterIn(assignment);
    const wanted = master === null ? null : assignment.following(master);
    if (master === null || wanted === null || wanted.replicaSet === null) {
      this.error = "its replica set has no master that takes writes yet";
      // Who has data begins the set, or goes on with it: so it has to tell. It may have been made anew a moment before its power failed.
      const isAsked =
        memory.known.applied !== null && this.#deps.registry.state.masters.get(replicaset)?.node === null;
      if (assignment.master !== null && !isAsked) return MASTER_EVERY_MS;
      const own = assignment.following(memory.known.uuid);
      if (own !== null) await engine.load(own);
      const rivals = assignment.master === null ? await this.#deps.rivals() : null;
      if (rivals === null) return MASTER_EVERY_MS;
      this.error = rivals;
      return RIVALS_EVERY_MS;
    }
    if (renewal.order !== null) throw new Diverged(renewal.order.reason);
    const wakes = this.#wakes;
    this.#made = null;
    const exists = wanted.replicaSet.exists === true || memory.known.promoted?.replicaset === replicaset;
    const configure = async (to: WantedEngine, outdated?: AbortSignal): Promise<void> => {
      const replicaSet = to.replicaSet && { ...to.replicaSet, exists };
      const changed = await engine.configure({ ...to, replicaSet }, outdated);
      if (changed.length > 0) log.info({ version, changed }, "a database follows its configuration");
      this.#starts = 0;
    };
    // What it refuses must not keep it from following another master, nor from starting: so first with the options that it has taken.
    const { applied } = memory.known;
    if (this.#refused === version && applied !== null && applied !== version) {
      await configure(assignment.following(master, applied) ?? wanted, this.#replaced.signal);
      await memory.change({ follows: { replicaset, master } });
    }
    await configure(wanted);
    await memory.change({ follows: { replicaset, master }, applied: version });
    if (wakes === this.#wakes) this.#made = { untilMs: null };
    this.#refused = null;
    this.applied = version;
    this.error = null;
    this.hasDiverged = false;
    return master === assignment.master ? LOOK_EVERY_MS : MASTER_EVERY_MS;
  }

  /** Clients find the next master only when they connect anew. */
  async #dismissWriters(replicaset: string): Promise<void> {
    const { registry, engine, memory } = this.#deps;
    const { uuid, follows } = memory.known;
    const { writer, term } = registry.state.masters.get(replicaset) ?? {};
    const isOver = follows?.master === uuid && writer?.term === term && writer?.node !== uuid;
    if (!isOver || writer === undefined || this.#dismissedFor === writer.term) return;
    this.#dismissedFor = writer.term;
    await engine.dismissWriters?.();
  }

  /**
   * Whether it is left alone for a moment, as the writes of its set are being handed on: clients wait for that, and a driver does one thing at a time. Only
   * where there is nothing to change but who is master, and only once for as long as it is what it was made.
   */
  #mayWait({ replicaset, version }: Assignment): boolean {
    const { registry, engine, clock } = this.#deps;
    const {
      next = null,
      node = null,
      term,
      writer,
      position = null,
    } = registry.state.masters.get(replicaset) ?? {};
    const isUnderWay = next !== null || (node !== null && position !== null && writer?.term !== term);
    const made = this.#made;
    if (!isUnderWay || made === null || engine.promotesAsItIs !== true || this.applied !== version)
      return false;
    made.untilMs ??= clock.monotonicMs() + MASTER_EVERY_MS;
    return clock.monotonicMs() < made.untilMs;
  }

  /**
   * Whom to follow now. A new master may still need what it lacks from the former one, which would be lost if that one turned to it too early:
   * everybody goes on as before until it takes writes.
   */
  async #masterIn({ master, replicaset }: Assignment): Promise<string | null> {
    const { known } = this.#deps.memory;
    const former = known.follows?.replicaset === replicaset ? known.follows.master : null;
    if (master === null || master === known.uuid || master === former) return master;
    return (await this.#deps.isMaster(master)) ? master : former;
  }
}
