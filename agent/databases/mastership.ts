import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  Behind,
  EngineUnreachable,
  type Engine,
  type Lease,
  type Position,
} from "#agent/databases/engines/engine.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ENGINE_AWAY_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { Mastership } from "#shared/databases/assignment.ts";
import { MastershipRecord } from "./mastership-record.ts";
import { PROMOTION_MS_MAX, Silence } from "./silence.ts";
import type { SetLease } from "./set-lease.ts";
import type { DatabaseMemory } from "./memory.ts";
import type { LeaseOffice } from "#agent/supervision/lease.ts";
import { Rounds } from "#agent/supervision/rounds.ts";

const RETRY_MS = 200;
/** How long a stopping agent waits for its final lease. */
const LAST_LEASE_MS = 1500;
/** How long a stopping agent waits for a replica to catch up for a switchover. */
const HEIR_MS = 1000;
/** How long a primary may reject writes before a healthy replica replaces it. */
const REFUSES_MS_MAX = 3000;
/** Catch-up timeout of one promotion attempt; short, so that the attempt's lease stays fresh. */
const PROMOTE_MS = 500;
/** Loop interval while this database is not the primary. */
const IDLE_MS = 60_000;

type Held = Extract<Mastership, { type: "holds" }>;

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  /** This host's member id. */
  readonly self: MemberId;
  readonly clock: Clock;
  readonly log: Log;
  readonly uptimeMs: () => number;
  readonly leases: Pick<SetLease, "renew">;
  readonly office: Pick<LeaseOffice, "restMs">;
  /** Whether this host has granted an unexpired failsafe lease to another database in the set. */
  readonly isBound: () => boolean;
  readonly engine: Engine;
  readonly memory: DatabaseMemory;
  /** Starts the lease watchdog, which must run while the database may accept writes. */
  readonly guard: () => void;
  /** Returns a replica that can be promoted within `waitMs`, or null. */
  readonly heir: (waitMs: number) => Promise<string | null>;
  /** Whether the stopping agent is about to start again, in which case the primary keeps its role. */
  readonly returns: () => Promise<boolean>;
  /** Whether the process has used CPU since the last call or is waiting for the disk. */
  readonly works: () => Promise<boolean>;
  /** How long a busy primary may stay unresponsive. */
  readonly patienceMs: number;
  /** Whether the primary's process has definitely exited. */
  readonly hasEnded: () => Promise<boolean>;
  /** Resolves once an unresponsive database, with at most `leaseMs` of lease left, can accept no writes. */
  readonly fence: (leaseMs: number) => Promise<void>;
  /** Called once the database accepts writes, which changes such as new logins require. */
  readonly onPromoted: () => void;
}

/**
 * Keeps a database writable while the registry names it primary and this host holds the lease, and fences it when the
 * role is released.
 */
export class MastershipKeeper implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #rounds: Rounds;
  /** The pending promotion. `mayHaveSucceeded`: an attempt failed but may still have taken effect. */
  #attempt: { readonly held: Held; readonly sinceMs: number; maybe: boolean } | null = null;
  #startedMs = 0;
  readonly #record: MastershipRecord;
  readonly #silence: Silence;
  /** Why and since when the primary has been rejecting writes. */
  #refusal: { readonly reason: string; readonly sinceMs: number } | null = null;
  /** The last iteration's error, so that it is logged only once. */
  #failure: string | null = null;

  /** Why the primary does not accept writes. */
  error: string | null = null;
  constructor(deps: Deps) {
    this.#deps = deps;
    this.#record = new MastershipRecord(deps);
    this.#silence = new Silence(deps);
    this.#rounds = new Rounds(deps, (signal) => this.#round(signal));
  }

  /** Whether the primary is unresponsive but busy, so that failover is deferred. */
  get isBusy(): boolean {
    return this.#silence.isBusy;
  }

  start(): void {
    this.#startedMs = this.#deps.uptimeMs();
    this.#rounds.start();
  }

  wake(): void {
    this.#rounds.wake();
  }

  /** Records why the database rejects writes. Null clears the error. */
  refuses(reason: string | null): void {
    if (reason === null) this.#refusal = null;
    else this.#refusal = { reason, sinceMs: this.#refusal?.sinceMs ?? this.#deps.uptimeMs() };
  }

  /**
   * Switches over before the agent exits. If no replica qualifies or the agent is restarting, takes one long lease
   * instead, so that the primary stays writable until the agent is back.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#rounds[Symbol.asyncDispose]();
    const over = new AbortController();
    const late = this.#deps.clock.sleep(LAST_LEASE_MS, over.signal);
    await Promise.race([this.#leave(over.signal), late]).catch(() => {});
    over.abort();
  }

  /** Switches over or takes a long lease, until the shutdown deadline aborts the signal. */
  async #leave(over: AbortSignal): Promise<void> {
    const { returns } = this.#deps;
    const isHandedOn =
      !(await returns()) && (await this.handOn("its agent stops", over, HEIR_MS).catch(() => false));
    if (!isHandedOn && !over.aborted) await this.#leaveAlone(over);
  }

  /** Hands the primary role to an in-sync replica. Returns false, changing nothing, if there is none. */
  async handOn(reason: string, signal: AbortSignal, waitMs = 0): Promise<boolean> {
    const { heir, log, memory } = this.#deps;
    const held = this.#record.now;
    if (held.type !== "holds" || held.term !== memory.known.promoted?.term) return false;
    const next = await heir(waitMs);
    if (next === null || signal.aborted) return false;
    const { replicaset, term } = held;
    if (!(await this.#record.handOn(held, next, signal))) return false;
    log.info({ replicaset, term, next, reason }, "switching over to another primary");
    const asked = this.#record.now;
    if (asked.type === "releases") await this.#release(asked, signal);
    return true;
  }

  /** Takes a long lease, so that the primary stays writable while the agent is down. */
  async #leaveAlone(over: AbortSignal): Promise<void> {
    const { engine, memory, leases } = this.#deps;
    const { promoted } = memory.known;
    const isHeld = (): boolean => {
      const now = this.#record.now;
      return now.type === "holds" && now.term === promoted?.term;
    };
    if (promoted === null || !isHeld()) return;
    // Record the longer lease first, so that no failover starts before it expires.
    await this.#record.serve(promoted, ENGINE_AWAY_MS, over);
    const untilMs = await leases.renew(null, ENGINE_AWAY_MS);
    if (!over.aborted && isHeld()) await engine.prolong({ term: promoted.term, untilMs });
  }

  async #round(signal: AbortSignal): Promise<number> {
    const { log } = this.#deps;
    const mastership = this.#record.now;
    try {
      if (mastership.type === "releases") return await this.#release(mastership, signal);
      if (mastership.type === "holds") return await this.#hold(signal);
      this.#attempt = null;
      this.#silence.over();
      this.#refusal = null;
      this.error = null;
      // Start the watchdog in advance, so that its startup does not delay a promotion.
      if (this.#deps.memory.known.follows !== null) this.#deps.guard();
      return IDLE_MS;
    } catch (err) {
      const failure = err instanceof Error ? err.message : String(err);
      if (mastership.type === "holds") this.error = `it may not take writes: ${failure}`;
      if (!signal.aborted && failure !== this.#failure) {
        log.warn({ err, mastership: mastership.type }, "failed to reconcile the primary role");
      }
      this.#failure = failure;
      return RETRY_MS;
    }
  }

  async #release(
    { replicaset, term }: Extract<Mastership, { type: "releases" }>,
    signal: AbortSignal,
  ): Promise<number> {
    const position = this.#positionNeeded(replicaset, await this.#seal());
    await this.#submitReleased(replicaset, term, position, signal);
    return 0;
  }

  async #hold(signal: AbortSignal): Promise<number> {
    const { engine, memory, leases, office, uptimeMs } = this.#deps;
    const fromMs = uptimeMs();
    const { promoted: serving } = memory.known;
    const before = this.#record.now;
    const isServing = before.type === "holds" && before.term === serving?.term;
    const untilMs = await leases.renew(isServing ? serving : null);
    const held = this.#record.now;
    if (held.type !== "holds" || signal.aborted) return 0;
    const { replicaset, term } = held;
    const lease: Lease = { term, untilMs };
    this.#deps.guard();
    let goesOn: boolean;
    try {
      goesOn = await engine.prolong(lease);
    } catch (error) {
      if (!(error instanceof EngineUnreachable)) throw error;
      return this.#missed(held, fromMs, signal);
    }
    this.#silence.over();
    this.#failure = null;
    const { promoted } = memory.known;
    const wasPromoted = promoted?.replicaset === replicaset && promoted.term === term;
    if (goesOn) {
      if (held.hasOthers && (await this.#isRelieved(signal))) return 0;
      this.error = this.#refusal && `it refuses writes: ${this.#refusal.reason}`;
      this.#attempt = null;
      if (!wasPromoted) await this.#taken(held);
      this.#record.tellOfWrites(held, signal);
      // The long lease from the agent's previous run has expired.
      if (held.leaseMs !== null && uptimeMs() - this.#startedMs > held.leaseMs)
        await this.#record.serve(held, null, signal);
      return office.restMs(fromMs);
    }
    // The primary has restarted since its promotion, and may have lost writes that replicas have.
    if (wasPromoted && held.hasOthers) return this.#giveUp(held, null, "it has restarted", signal);
    const isForgotten = held.hasBegun && held.position === null && !wasPromoted && !this.#isTrying(held);
    if (isForgotten && held.hasOthers) return this.#giveUp(held, null, "it may have lost its data", signal);
    const after = wasPromoted ? null : held.position;
    return this.#promote(held, { after, lease }, signal);
  }

  async #promote(
    held: Held,
    how: { readonly after: Position | null; readonly lease: Lease },
    signal: AbortSignal,
  ): Promise<number> {
    const { engine, memory, office, uptimeMs } = this.#deps;
    if (this.#attempt?.held.term !== held.term) this.#attempt = { held, sinceMs: uptimeMs(), maybe: false };
    const attempt = this.#attempt;
    let reason = "it is not configured yet";
    if (this.#deps.isBound()) {
      this.error = "it does not take writes yet: its host has agreed that the former master goes on for now";
      return RETRY_MS;
    }
    if (memory.known.follows?.replicaset === held.replicaset) {
      attempt.maybe = true;
      try {
        if (!held.hasBegun) await this.#record.serve(held, null, signal);
        await engine.promote({ ...how, timeoutMs: PROMOTE_MS });
        this.error = null;
        this.#attempt = null;
        await this.#taken(held);
        this.#record.tellOfWrites(held, signal);
        return office.restMs(uptimeMs());
      } catch (error) {
        attempt.maybe = !(error instanceof Behind);
        reason = error instanceof Error ? error.message : String(error);
      }
    }
    this.error = `it does not take writes yet: ${reason}`;
    const isLate = uptimeMs() - attempt.sinceMs >= PROMOTION_MS_MAX;
    // Keep retrying while the set has no data, because no other node could initialize it.
    if (!isLate || !held.hasOthers || !held.hasBegun) return RETRY_MS;
    const position = await this.#seal();
    return this.#giveUp(held, this.#positionNeeded(held.replicaset, position), reason, signal);
  }

  /**
   * Switches over if writes keep failing. A full disk or memory is not a crash, so the primary steps down only if a
   * replica can take over.
   */
  async #isRelieved(signal: AbortSignal): Promise<boolean> {
    const refusal = this.#refusal;
    if (refusal === null || this.#deps.uptimeMs() - refusal.sinceMs < REFUSES_MS_MAX) return false;
    this.#refusal = { ...refusal, sinceMs: this.#deps.uptimeMs() };
    return this.handOn(refusal.reason, signal);
  }

  #isTrying({ term }: Held): boolean {
    return this.#attempt?.held.term === term;
  }

  /** Fences an unresponsive database, allowing for a long lease from the agent's previous run. */
  #fence(): Promise<void> {
    const { fence, uptimeMs } = this.#deps;
    return fence(Math.max(ENGINE_LEASE_MS, this.#startedMs + ENGINE_AWAY_MS - uptimeMs()));
  }

  /** Resolves once writes have definitely stopped, with the final position or null if unknown. */
  async #seal(): Promise<Position | null> {
    try {
      return await this.#deps.engine.seal();
    } catch (error) {
      if (!(error instanceof EngineUnreachable)) throw error;
      await this.#fence();
      return null;
    }
  }

  /**
   * Returns the position that the next primary must reach: this node's, or its catch-up target if it never accepted
   * writes.
   */
  #positionNeeded(replicaset: string, own: Position | null): Position | null {
    const attempt = this.#attempt;
    return attempt?.held.replicaset === replicaset && !attempt.maybe ? attempt.held.position : own;
  }

  async #taken({ replicaset, term }: Held): Promise<void> {
    const { memory, log, onPromoted } = this.#deps;
    await memory.change({ promoted: { replicaset, term } });
    log.info({ replicaset, term }, "promoted a database to primary");
    onPromoted();
  }

  async #missed(held: Held, fromMs: number, signal: AbortSignal): Promise<number> {
    const { promoted } = this.#deps.memory.known;
    const takesWrites = promoted?.replicaset === held.replicaset && promoted.term === held.term;
    const judged = await this.#silence.judge(held, { fromMs, takesWrites });
    if (judged === "ended") return this.#giveUp(held, null, "it has ended", signal);
    if (judged === "busy") this.error = `it has not answered for ${this.#silence.lastsS} s, but it works`;
    if (judged !== "hangs") return RETRY_MS;
    await this.#fence();
    return this.#giveUp(held, takesWrites ? null : held.position, "it does not answer", signal);
  }

  async #giveUp(held: Held, position: string | null, reason: string, signal: AbortSignal): Promise<number> {
    const { replicaset, term } = held;
    this.#deps.log.warn({ replicaset, term, reason }, "primary is stepping down");
    await this.#submitReleased(replicaset, term, position, signal);
    this.#silence.over();
    return 0;
  }

  async #submitReleased(
    replicaset: string,
    term: number,
    position: string | null,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#record.released({ replicaset, term }, position, signal);
    this.#attempt = null;
  }
}
