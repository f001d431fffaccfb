import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  NotCaughtUp,
  EngineUnreachable,
  type Engine,
  type Lease,
  type Position,
} from "#agent/databases/engines/engine-interface.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINE_RESTART_GRACE_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Held } from "#shared/databases/ha/desired-replication-role.ts";
import { PrimaryRoleRecord, type SetTerm } from "./primary-role-record.ts";
import { PROMOTION_MS_MAX, UnresponsivenessTracker } from "./unresponsive-primary.ts";
import type { PrimaryLease } from "./primary-lease.ts";
import type { LocalStateStore } from "#agent/databases/local-state.ts";
import type { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

const RETRY_MS = 200;
/** How long a stopping agent waits for its primary database's final write lease. */
const LAST_LEASE_MS = 1500;
/** How long a stopping agent waits for a replica to catch up for a switchover. */
const CANDIDATE_WAIT_MS = 1000;
/** How long a primary may reject writes before a healthy replica replaces it. */
const WRITE_ERROR_MS_MAX = 3000;
/** Catch-up timeout of one promotion attempt; short, so that the attempt's lease stays fresh. */
const PROMOTE_MS = 500;
/** Interval between checks of the primary role while this database does not have it. */
const IDLE_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly uptimeMs: () => number;
  readonly leases: Pick<PrimaryLease, "renew">;
  readonly leaseManager: Pick<LeaseManager, "nextRenewalInMs">;
  /** Whether this host has granted an unexpired failsafe lease to another database in the set. */
  readonly hasGrantedFailsafeLease: () => boolean;
  readonly engine: Engine;
  readonly localState: LocalStateStore;
  /** Starts the lease watchdog, which must run while the database may accept writes. */
  readonly startWatchdog: () => void;
  /** Returns a replica that can be promoted within `waitMs`, or null. */
  readonly findCandidate: (waitMs: number) => Promise<string | null>;
  /** Whether the stopping agent is about to start again, in which case the primary keeps its role. */
  readonly willRestart: () => Promise<boolean>;
  /** Whether the database process has used CPU since the last call or is waiting for the disk. */
  readonly isActive: () => Promise<boolean>;
  readonly busyTimeoutMs: number;
  /** Whether the primary's process has definitely exited. */
  readonly hasEnded: () => Promise<boolean>;
  /** Resolves once an unresponsive database, with at most `leaseMs` of lease left, can accept no writes. */
  readonly fence: (leaseMs: number) => Promise<void>;
  /** Called once the promoted database accepts writes, so that changes such as new logins can be applied. */
  readonly onPromoted: () => void;
}

/** Keeps a database writable while it has the primary role and the lease, and fences it on release. */
export class PrimaryRoleReconciler implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #loop: Loop;
  /** The pending promotion. `mayHaveSucceeded`: an attempt failed but may still have taken effect. */
  #attempt: { readonly held: Held; readonly sinceMs: number; mayHaveSucceeded: boolean } | null = null;
  #startedMs = 0;
  readonly #record: PrimaryRoleRecord;
  readonly #unresponsiveness: UnresponsivenessTracker;
  #writeError: { readonly reason: string; readonly sinceMs: number } | null = null;
  /** The last error in reconciling the primary role, kept so that it is logged only once. */
  #failure: string | null = null;

  /** Why the primary does not accept writes. */
  error: string | null = null;
  constructor(deps: Deps) {
    this.#deps = deps;
    this.#record = new PrimaryRoleRecord(deps);
    this.#unresponsiveness = new UnresponsivenessTracker(deps);
    this.#loop = new Loop(deps, (signal) => this.#reconcile(signal));
  }

  /** Whether the primary is unresponsive but busy, so that failover is deferred. */
  get isBusy(): boolean {
    return this.#unresponsiveness.isBusy;
  }

  start(): void {
    this.#startedMs = this.#deps.uptimeMs();
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  setWriteError(reason: string | null): void {
    if (reason === null) this.#writeError = null;
    else this.#writeError = { reason, sinceMs: this.#writeError?.sinceMs ?? this.#deps.uptimeMs() };
  }

  /**
   * Switches over before the agent exits. If no replica qualifies or the agent is restarting, takes one long lease
   * instead, so that the primary stays writable until the agent is back.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#loop[Symbol.asyncDispose]();
    const prepare = (signal: AbortSignal) => this.#prepareShutdown(signal);
    await raceTimeout(this.#deps.clock, LAST_LEASE_MS, prepare).catch(() => {});
  }

  async #prepareShutdown(cancellation: AbortSignal): Promise<void> {
    const { willRestart } = this.#deps;
    const hasSwitchedOver =
      !(await willRestart()) &&
      (await this.switchOver("the primary's agent is stopping", cancellation, CANDIDATE_WAIT_MS).catch(
        () => false,
      ));
    if (!hasSwitchedOver && !cancellation.aborted) await this.#takeShutdownLease(cancellation);
  }

  /** Hands the primary role to an in-sync replica. Returns false, changing nothing, if there is none. */
  async switchOver(reason: string, signal: AbortSignal, waitMs = 0): Promise<boolean> {
    const { findCandidate, log, localState } = this.#deps;
    const held = this.#record.current;
    if (held.type !== "holds" || held.term !== localState.current.promoted?.term) return false;
    const next = await findCandidate(waitMs);
    if (next === null || signal.aborted) return false;
    const { replicaset, term } = held;
    if (!(await this.#record.requestRelease(held, next, signal))) return false;
    log.info({ replicaset, term, next, reason }, "switching over to another primary");
    const role = this.#record.current;
    if (role.type === "releases") await this.#release(role, signal);
    return true;
  }

  async #takeShutdownLease(cancellation: AbortSignal): Promise<void> {
    const { engine, localState, leases } = this.#deps;
    const { promoted } = localState.current;
    const isHeld = (): boolean => {
      const now = this.#record.current;
      return now.type === "holds" && now.term === promoted?.term;
    };
    if (promoted === null || !isHeld()) return;
    // Record the longer lease for an agent restart first, so that no failover starts before it expires.
    await this.#record.serve(promoted, ENGINE_RESTART_GRACE_MS, cancellation);
    const untilMs = await leases.renew(null, ENGINE_RESTART_GRACE_MS);
    if (!cancellation.aborted && isHeld()) await engine.renewLease({ term: promoted.term, untilMs });
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { log } = this.#deps;
    const primaryRole = this.#record.current;
    try {
      if (primaryRole.type === "releases") return await this.#release(primaryRole, signal);
      if (primaryRole.type === "holds") return await this.#hold(signal);
      this.#attempt = null;
      this.#unresponsiveness.reset();
      this.#writeError = null;
      this.error = null;
      // Start the watchdog in advance, so that its startup does not delay a promotion.
      if (this.#deps.localState.current.follows !== null) this.#deps.startWatchdog();
      return IDLE_MS;
    } catch (err) {
      const failure = errorMessage(err);
      if (primaryRole.type === "holds") this.error = `the primary cannot accept writes: ${failure}`;
      if (!signal.aborted && failure !== this.#failure) {
        log.warn({ err, mastership: primaryRole.type }, "failed to reconcile the primary role");
      }
      this.#failure = failure;
      return RETRY_MS;
    }
  }

  async #release(role: SetTerm, signal: AbortSignal): Promise<number> {
    const position = this.#positionNeeded(role.replicaset, await this.#fenceWrites());
    await this.#submitReleased(role, position, signal);
    return 0;
  }

  async #hold(signal: AbortSignal): Promise<number> {
    const { engine, localState, leases, leaseManager, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const { promoted: serving } = localState.current;
    const before = this.#record.current;
    const isServing = before.type === "holds" && before.term === serving?.term;
    const untilMs = await leases.renew(isServing ? serving : null);
    const held = this.#record.current;
    if (held.type !== "holds" || signal.aborted) return 0;
    const { replicaset, term } = held;
    const lease: Lease = { term, untilMs };
    this.#deps.startWatchdog();
    let isRenewed: boolean;
    try {
      isRenewed = await engine.renewLease(lease);
    } catch (error) {
      if (!(error instanceof EngineUnreachable)) throw error;
      return this.#handleUnresponsive(held, fromMs, signal);
    }
    this.#unresponsiveness.reset();
    this.#failure = null;
    const { promoted } = localState.current;
    const wasPromoted = promoted?.replicaset === replicaset && promoted.term === term;
    if (isRenewed) {
      if (held.hasOthers && (await this.#switchOverOnWriteError(signal))) return 0;
      this.error = this.#writeError && `the primary refuses writes: ${this.#writeError.reason}`;
      this.#attempt = null;
      if (!wasPromoted) await this.#recordPromotion(held);
      this.#record.announceWritable(held, signal);
      // The long write lease that kept the primary writable across the agent's restart has expired.
      if (held.leaseMs !== null && uptimeMs() - this.#startedMs > held.leaseMs)
        await this.#record.serve(held, null, signal);
      return leaseManager.nextRenewalInMs(fromMs);
    }
    // The primary has restarted since its promotion, and may have lost writes that replicas have.
    if (wasPromoted && held.hasOthers) return this.#stepDown(held, null, "the primary restarted", signal);
    const mayHaveLostData =
      held.hasBegun && held.position === null && !wasPromoted && !this.#isPromoting(held);
    if (mayHaveLostData && held.hasOthers)
      return this.#stepDown(held, null, "the primary may have lost its data", signal);
    const after = wasPromoted ? null : held.position;
    return this.#promote(held, { after, lease }, signal);
  }

  async #promote(
    held: Held,
    how: { readonly after: Position | null; readonly lease: Lease },
    signal: AbortSignal,
  ): Promise<number> {
    const { engine, localState, leaseManager, uptimeMs } = this.#deps;
    if (this.#attempt?.held.term !== held.term)
      this.#attempt = { held, sinceMs: uptimeMs(), mayHaveSucceeded: false };
    const attempt = this.#attempt;
    let reason = "the replica is not configured yet";
    if (this.#deps.hasGrantedFailsafeLease()) {
      this.error =
        "the new primary does not accept writes yet: the former primary's lease may still be valid";
      return RETRY_MS;
    }
    if (localState.current.follows?.replicaset === held.replicaset) {
      attempt.mayHaveSucceeded = true;
      try {
        if (!held.hasBegun) await this.#record.serve(held, null, signal);
        await engine.promote({ ...how, timeoutMs: PROMOTE_MS });
        this.error = null;
        this.#attempt = null;
        await this.#recordPromotion(held);
        this.#record.announceWritable(held, signal);
        return leaseManager.nextRenewalInMs(uptimeMs());
      } catch (error) {
        attempt.mayHaveSucceeded = !(error instanceof NotCaughtUp);
        reason = errorMessage(error);
      }
    }
    this.error = `the new primary does not accept writes yet: ${reason}`;
    const isLate = uptimeMs() - attempt.sinceMs >= PROMOTION_MS_MAX;
    // Keep retrying the promotion while the replica set has no data, as no other node could initialize it.
    if (!isLate || !held.hasOthers || !held.hasBegun) return RETRY_MS;
    const position = await this.#fenceWrites();
    return this.#stepDown(held, this.#positionNeeded(held.replicaset, position), reason, signal);
  }

  /** Switches over if writes keep failing. A full disk or memory is no crash, so a replica must be ready. */
  async #switchOverOnWriteError(signal: AbortSignal): Promise<boolean> {
    const writeError = this.#writeError;
    if (writeError === null || this.#deps.uptimeMs() - writeError.sinceMs < WRITE_ERROR_MS_MAX) return false;
    this.#writeError = { ...writeError, sinceMs: this.#deps.uptimeMs() };
    return this.switchOver(writeError.reason, signal);
  }

  #isPromoting({ term }: Held): boolean {
    return this.#attempt?.held.term === term;
  }

  /** Fences an unresponsive database, allowing for a long lease from the agent's previous run. */
  #fence(): Promise<void> {
    const { fence, uptimeMs } = this.#deps;
    return fence(Math.max(ENGINE_LEASE_MS, this.#startedMs + ENGINE_RESTART_GRACE_MS - uptimeMs()));
  }

  /** Resolves once writes have definitely stopped, with the final position or null if unknown. */
  async #fenceWrites(): Promise<Position | null> {
    try {
      return await this.#deps.engine.fenceWrites();
    } catch (error) {
      if (!(error instanceof EngineUnreachable)) throw error;
      await this.#fence();
      return null;
    }
  }

  /** Returns the position the next primary must reach: this node's, or its catch-up target if never promoted. */
  #positionNeeded(replicaset: string, own: Position | null): Position | null {
    const attempt = this.#attempt;
    return attempt?.held.replicaset === replicaset && !attempt.mayHaveSucceeded ? attempt.held.position : own;
  }

  async #recordPromotion({ replicaset, term }: Held): Promise<void> {
    const { localState, log, onPromoted } = this.#deps;
    await localState.change({ promoted: { replicaset, term } });
    log.info({ replicaset, term }, "promoted a database to primary");
    onPromoted();
  }

  async #handleUnresponsive(held: Held, fromMs: number, signal: AbortSignal): Promise<number> {
    const { promoted } = this.#deps.localState.current;
    const takesWrites = promoted?.replicaset === held.replicaset && promoted.term === held.term;
    const verdict = await this.#unresponsiveness.classify(held, { fromMs, takesWrites });
    if (verdict === "ended") return this.#stepDown(held, null, "the primary's process exited", signal);
    if (verdict === "busy")
      this.error = `the primary is busy: its process is active but has not responded for ${this.#unresponsiveness.durationS} s`;
    if (verdict !== "hangs") return RETRY_MS;
    await this.#fence();
    return this.#stepDown(held, takesWrites ? null : held.position, "the primary is not responding", signal);
  }

  async #stepDown(held: Held, position: string | null, reason: string, signal: AbortSignal): Promise<number> {
    const { replicaset, term } = held;
    this.#deps.log.warn({ replicaset, term, reason }, "primary is stepping down");
    await this.#submitReleased(held, position, signal);
    this.#unresponsiveness.reset();
    return 0;
  }

  async #submitReleased(role: SetTerm, position: string | null, signal: AbortSignal): Promise<void> {
    await this.#record.confirmRelease(role, position, signal);
    this.#attempt = null;
  }
}
