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

// Only differences are applied, and rejected options leave the engine unchanged. A database outside a replica set is
// left alone; one marked `off` neither replicates nor accepts writes. Applications log in as `user`, replicas as
// `repl_user`. If another program holds a managed Redis's port, it is not touched. A managed database that is removed
// from the settings keeps running.

/** Interval between checks for configuration drift when nothing has changed. */
const LOOK_EVERY_MS = 30_000;
/** Interval between checks of whether a replica's new primary is ready. */
const MASTER_EVERY_MS = 300;
/** Interval between checks of whether conflicting data still prevents a replica set from starting. */
const RIVALS_EVERY_MS = 3000;
/** After this many starts without a successful `configure`, the configuration is assumed to crash the process. */
const STARTS_MAX = 3;
/** Retry delay after the first failure. Doubles up to the maximum. */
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
  /** Whether the given node currently accepts writes. */
  readonly isMaster: (uuid: string) => Promise<boolean>;
  /** Describes which two databases in the replica set have diverged; null if none have. */
  readonly rivals: () => Promise<string | null>;
  /** Explains why this database belongs to another host; null if it belongs to this host. */
  readonly elsewhere: () => string | null;
}

/** Reconciles one database with the applied configuration. Never makes it writable. */
export class Follower implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #rounds: Rounds;
  #failures = 0;
  /** The configuration version that the engine rejected or crashed with. */
  #refused: number | null = null;
  /** Whether the options crashed the process. Options that were only rejected may work after a restart. */
  #isDeadly = false;
  /** Aborted when a new process replaces the one that rejected the options. */
  #replaced = new AbortController();
  /** Process starts since the last successful `configure`. */
  #starts = 0;
  /** Set while the database is known to be as configured. `untilMs` is the deadline of `#shouldDefer`. */
  #made: { untilMs: number | null } | null = null;
  #wakes = 0;
  /** The last term for which clients were disconnected so that they move to a new primary. */
  #dismissedFor: number | null = null;
  /** The configuration version that the database runs with, or null. */
  applied: number | null = null;
  /** Why the newest configuration version is not applied. */
  error: string | null = null;
  /** Whether the database is known to have diverged from its primary. */
  hasDiverged = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#rounds = new Rounds(deps, (signal) => this.#round(signal));
  }

  /** The configuration version whose options the database rejects, or null. */
  get refused(): number | null {
    return this.#refused;
  }

  start(): void {
    this.#rounds.start();
  }

  /** Triggers a reconcile because the database's state may have changed. */
  wake(): void {
    this.#made = null;
    this.#wakes += 1;
    this.hear();
  }

  hear(): void {
    this.#failures = 0;
    this.#rounds.wake();
  }

  /** Called when the database's process has started or was found running. */
  started(): void {
    this.#starts += 1;
    if (!this.#isDeadly && this.#refused !== null) {
      // The new process may accept the options that the previous one rejected.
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
      if (reason !== this.error) log.warn({ reason }, "skipping a database that belongs to another host");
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
      // A requested reinitialization is not a database error.
      if (!isOrdered) this.error = error instanceof Error ? error.message : String(error);
      if (error instanceof Diverged) {
        this.hasDiverged = !isOrdered;
        const obstacle = await renewal.renew(error.message, assignment.master, signal);
        if (obstacle === null) {
          this.applied = null;
          this.hasDiverged = false;
        }
        // A requested reinitialization reports its failure to the requester.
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
      log.warn({ err: error, version: assignment.version, waitMs }, "failed to configure a database");
      return waitMs;
    }
  }

  /**
   * Does this node's part in a restore of its set: load the backup, or discard its data and resync. Returns null if
   * there is nothing to do. Replication is off meanwhile, because the source's data may be replaced.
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
      // The node cannot be promoted until it has loaded its data and can report on it.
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
    // Load the database first, so that data held only in memory is retained too.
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
      // The primary is chosen among nodes with data, so load the data to report on it. The node may have been
      // reinitialized just before a power loss.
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
      if (changed.length > 0) log.info({ version, changed }, "applied the configuration to a database");
      this.#starts = 0;
    };
    // Apply the last accepted options first, so that rejected ones cannot block startup or a change of primary.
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

  /** Disconnects a former primary's clients, because they find the new primary only when they reconnect. */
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
   * Whether to defer reconciling briefly during a switchover: clients are waiting, and driver calls are serialized.
   * Applies only if nothing but the primary changes, and only once per `configure`.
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
   * Returns the node to replicate from. Nodes keep their upstream until the new primary accepts writes, because it may
   * still need data that the former primary would lose by switching early.
   */
  async #masterIn({ master, replicaset }: Assignment): Promise<string | null> {
    const { known } = this.#deps.memory;
    const former = known.follows?.replicaset === replicaset ? known.follows.master : null;
    if (master === null || master === known.uuid || master === former) return master;
    return (await this.#deps.isMaster(master)) ? master : former;
  }
}
