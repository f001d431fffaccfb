import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  CfgRefused,
  Diverged,
  EngineUnreachable,
  type Engine,
  type DesiredEngineState,
} from "#agent/databases/engines/engine-interface.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { assignmentOf, type Assignment } from "#shared/databases/ha/desired-replication-role.ts";
import { nodeDisplayName } from "#shared/databases/node-display-name.ts";
import { predatesRestore } from "#shared/databases/ha/restore-generations.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

// Only differences are applied, and rejected options leave the engine unchanged. A database outside a replica set is
// left alone; one marked `off` neither replicates nor accepts writes. Applications log in as `user`, replicas as
// `repl_user`. If another program holds a managed Redis's port, it is not touched. A managed database that is removed
// from the settings keeps running.

const RECONCILE_INTERVAL_MS = 30_000;
const PRIMARY_POLL_INTERVAL_MS = 300;
const DIVERGENCE_POLL_INTERVAL_MS = 3000;
/** After this many starts without a successful `configure`, the configuration is assumed to crash the process. */
const STARTS_MAX = 3;
const BACKOFF_MS_MIN = 250;
const BACKOFF_MS_MAX = 15_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
  readonly engine: Pick<Engine, "configure" | "load" | "promotesWithoutConfigure" | "disconnectWriters">;
  readonly localState: LocalStateStore;
  readonly reinitializer: Pick<Reinitializer, "pendingRequest" | "reinitialize" | "restore" | "isEmpty">;
  readonly openLogins?: DecryptLogins;
  /** Whether the given node currently accepts writes. */
  readonly isPrimary: (uuid: string) => Promise<boolean>;
  /** Describes which two databases in the replica set have diverged; null if none have. */
  readonly describeDivergence: () => Promise<string | null>;
  /** Explains why this database belongs to another host; null if it belongs to this host. */
  readonly describeOtherOwner: () => string | null;
}

/** Reconciles one database with the applied configuration. Never makes it writable. */
export class Configurator implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  #failures = 0;
  /** The configuration version that the engine rejected or crashed with. */
  #rejectedVersion: number | null = null;
  /** Whether the configured options crashed the database. Options that it only rejected may work after a restart. */
  #isCrashLooping = false;
  /** Aborted when a new database process replaces the one that rejected the configured options. */
  #replaced = new AbortController();
  /** How often the database process has started since it was last configured successfully. */
  #starts = 0;
  /** Set while the database is known to be as configured. A switchover may defer reconciling until `untilMs`. */
  #configured: { untilMs: number | null } | null = null;
  #wakes = 0;
  /** The last term for which clients were disconnected so that they move to a new primary. */
  #disconnectedForTerm: number | null = null;
  /** The configuration version that the database runs with, or null. */
  applied: number | null = null;
  /** Why the newest configuration version is not applied. */
  error: string | null = null;
  hasDiverged = false;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#loop = new Loop(deps, (signal) => this.#reconcile(signal));
  }

  /** The configuration version whose options the database rejects, or null. */
  get refused(): number | null {
    return this.#rejectedVersion;
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    this.#configured = null;
    this.#wakes += 1;
    this.onRegistryChange();
  }

  onRegistryChange(): void {
    this.#failures = 0;
    this.#loop.wake();
  }

  /** Called when the database's process has started or was found running. */
  started(): void {
    this.#starts += 1;
    if (!this.#isCrashLooping && this.#rejectedVersion !== null) {
      // The new database process may accept the options that the previous one rejected.
      this.#rejectedVersion = null;
      this.error = null;
      this.#replaced.abort(new EngineUnreachable("the database process restarted"));
      this.#replaced = new AbortController();
    }
    this.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { registry, log, localState, openLogins, describeOtherOwner } = this.#deps;
    const reason = describeOtherOwner();
    if (reason !== null) {
      if (reason !== this.error) log.warn({ reason }, "skipping a database that belongs to another host");
      this.applied = null;
      this.error = reason;
      return RECONCILE_INTERVAL_MS;
    }
    const assignment = assignmentOf(registry.state, localState.current.uuid, openLogins);
    if (assignment === null) {
      this.applied = null;
      this.error = null;
      return RECONCILE_INTERVAL_MS;
    }
    try {
      const waitMs = (await this.#restore(assignment, signal)) ?? (await this.#apply(assignment));
      this.#failures = 0;
      return waitMs;
    } catch (error) {
      const { reinitializer } = this.#deps;
      const isRequested = error instanceof Diverged && reinitializer.pendingRequest !== null;
      // A requested reinitialization is not a database error.
      if (!isRequested) this.error = errorMessage(error);
      if (error instanceof Diverged) {
        this.hasDiverged = !isRequested;
        const obstacle = await reinitializer.reinitialize(error.message, assignment.master, signal);
        if (obstacle === null) {
          this.applied = null;
          this.hasDiverged = false;
        }
        // A requested reinitialization reports its failure to the requester.
        if (obstacle === null || isRequested) return 0;
        this.error += `; ${obstacle}`;
      }
      this.#failures += 1;
      const isCrashLooping = this.#starts >= STARTS_MAX;
      if ((error instanceof CfgRefused || isCrashLooping) && this.#rejectedVersion !== assignment.version) {
        this.#rejectedVersion = assignment.version;
        this.#isCrashLooping = isCrashLooping;
        return 0;
      }
      const waitMs =
        error instanceof CfgRefused || error instanceof Diverged
          ? RECONCILE_INTERVAL_MS
          : backoffMs(this.#failures - 1, BACKOFF_MS_MIN, BACKOFF_MS_MAX);
      log.warn({ err: error, version: assignment.version, waitMs }, "failed to configure a database");
      return waitMs;
    }
  }

  /**
   * Does this node's part in a restore of its set: load the backup, or discard its data and resync. Returns null if
   * there is nothing to do. Replication is off meanwhile, because the source's data may be replaced.
   */
  async #restore({ replicaset, desiredState }: Assignment, signal: AbortSignal): Promise<number | null> {
    const { registry, engine, localState, reinitializer } = this.#deps;
    const { uuid, generation } = localState.current;
    const primary = registry.state.masters.get(replicaset);
    const own = desiredState(uuid);
    const set = own?.replicaSet ?? null;
    if (primary?.restore === undefined || own === null || set === null || set.isOff === true) return null;
    const { restore } = primary;
    const isChosen = restore.awaited === true && restore.node === uuid;
    if (!predatesRestore(primary, generation)) {
      if (!isChosen) return null;
      // The node cannot be promoted until it has loaded its data and can report on it.
      await engine.load(own);
      this.error = "the replica has loaded the backup and will accept writes shortly";
      return PRIMARY_POLL_INTERVAL_MS;
    }
    const needed = { replicaset, index: restore.index };
    if (isChosen) {
      this.error = "the replica is restoring a backup";
      const obstacle = await reinitializer.restore(restore.job, needed, signal);
      if (obstacle !== null) throw new Error(`the replica cannot restore the backup: ${obstacle}`);
      return 0;
    }
    if (await reinitializer.isEmpty()) {
      await localState.change({ generation: needed });
      return null;
    }
    // Load the database before reinitializing it, so that data held only in memory is retained too.
    if (reinitializer.pendingRequest === null) await engine.load(own);
    if (primary.node !== null && (await this.#deps.isPrimary(primary.node)))
      throw new Diverged("the replica's data predates the last restore from a backup");
    await engine.configure({ ...own, replicaSet: { ...set, peers: [], exists: true, isOff: true } });
    const applied = appliedConfiguration(registry.state);
    const appliedSet = appliedSetOf(registry.state, uuid);
    const name = applied === null ? restore.node : nodeDisplayName(applied, appliedSet, restore.node);
    this.error = `the replica set waits for ${name}, where a backup was restored; if that replica is permanently lost, restore the backup to another one with \`muster databases restore\``;
    return PRIMARY_POLL_INTERVAL_MS;
  }

  async #apply(assignment: Assignment): Promise<number> {
    const { engine, log, localState, reinitializer } = this.#deps;
    const { version, replicaset } = assignment;
    await this.#disconnectWriters(replicaset);
    if (this.#shouldDefer(assignment)) return PRIMARY_POLL_INTERVAL_MS;
    const master = await this.#chooseUpstream(assignment);
    const desired = master === null ? null : assignment.desiredState(master);
    if (master === null || desired === null || desired.replicaSet === null) {
      this.error = "the replica set has no writable primary yet";
      // The primary is chosen among nodes with data, so load the data to report on it. The node may have been
      // reinitialized just before a power loss.
      const needsReport =
        localState.current.applied !== null &&
        this.#deps.registry.state.masters.get(replicaset)?.node === null;
      if (assignment.master !== null && !needsReport) return PRIMARY_POLL_INTERVAL_MS;
      const own = assignment.desiredState(localState.current.uuid);
      if (own !== null) await engine.load(own);
      const divergence = assignment.master === null ? await this.#deps.describeDivergence() : null;
      if (divergence === null) return PRIMARY_POLL_INTERVAL_MS;
      this.error = divergence;
      return DIVERGENCE_POLL_INTERVAL_MS;
    }
    if (reinitializer.pendingRequest !== null) throw new Diverged(reinitializer.pendingRequest.reason);
    const wakes = this.#wakes;
    this.#configured = null;
    const exists =
      desired.replicaSet.exists === true || localState.current.promoted?.replicaset === replicaset;
    const configure = async (to: DesiredEngineState, outdated?: AbortSignal): Promise<void> => {
      const replicaSet = to.replicaSet && { ...to.replicaSet, exists };
      const changed = await engine.configure({ ...to, replicaSet }, outdated);
      if (changed.length > 0) log.info({ version, changed }, "applied the configuration to a database");
      this.#starts = 0;
    };
    // Apply the last accepted options first, so that rejected ones cannot block startup or a change of primary.
    const { applied } = localState.current;
    if (this.#rejectedVersion === version && applied !== null && applied !== version) {
      await configure(assignment.desiredState(master, applied) ?? desired, this.#replaced.signal);
      await localState.change({ follows: { replicaset, master } });
    }
    await configure(desired);
    await localState.change({ follows: { replicaset, master }, applied: version });
    if (wakes === this.#wakes) this.#configured = { untilMs: null };
    this.#rejectedVersion = null;
    this.applied = version;
    this.error = null;
    this.hasDiverged = false;
    return master === assignment.master ? RECONCILE_INTERVAL_MS : PRIMARY_POLL_INTERVAL_MS;
  }

  /** Disconnects a former primary's clients, because they find the new primary only when they reconnect. */
  async #disconnectWriters(replicaset: string): Promise<void> {
    const { registry, engine, localState } = this.#deps;
    const { uuid, follows } = localState.current;
    const { writer, term } = registry.state.masters.get(replicaset) ?? {};
    const isOver = follows?.master === uuid && writer?.term === term && writer?.node !== uuid;
    if (!isOver || writer === undefined || this.#disconnectedForTerm === writer.term) return;
    this.#disconnectedForTerm = writer.term;
    await engine.disconnectWriters?.();
  }

  /**
   * Whether to defer reconciling briefly during a switchover: clients are waiting, and driver calls are serialized.
   * Applies only if nothing but the primary changes, and only once per `configure`.
   */
  #shouldDefer({ replicaset, version }: Assignment): boolean {
    const { registry, engine, clock } = this.#deps;
    const primary = registry.state.masters.get(replicaset);
    const { next = null, node = null, term, writer, position = null } = primary ?? {};
    const isUnderWay = next !== null || (node !== null && position !== null && writer?.term !== term);
    const configured = this.#configured;
    const mayWait = engine.promotesWithoutConfigure === true && this.applied === version;
    if (!isUnderWay || configured === null || !mayWait) return false;
    configured.untilMs ??= clock.monotonicMs() + PRIMARY_POLL_INTERVAL_MS;
    return clock.monotonicMs() < configured.untilMs;
  }

  /**
   * Returns the node to replicate from. Nodes keep their upstream until the new primary accepts writes, because it may
   * still need data that the former primary would lose by switching early.
   */
  async #chooseUpstream({ master, replicaset }: Assignment): Promise<string | null> {
    const { current } = this.#deps.localState;
    const former = current.follows?.replicaset === replicaset ? current.follows.master : null;
    if (master === null || master === current.uuid || master === former) return master;
    return (await this.#deps.isPrimary(master)) ? master : former;
  }
}
