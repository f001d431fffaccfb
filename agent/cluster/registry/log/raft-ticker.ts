import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import type { Consensus } from "#shared/cluster/consensus/raft-interface.ts";

/**
 * Maximum ticks replayed after a stall. The rest are dropped: peers' messages were delayed too, so their absence proves
 * nothing.
 */
const TICKS_PER_TURN_MAX = 2;
/** Raft ticks after which a consensus loop iteration is forced, because some work is triggered only by time. */
const QUIET_TICKS_MAX = 8;
const SLEEP_TICKS_MAX = 10;
/** Heartbeats align to multiples of this monotonic time, when an idle agent wakes for other timers anyway. */
const HEARTBEAT_GRID_MS = 1000;

interface Deps {
  readonly core: Pick<Consensus, "tick" | "idleTicks" | "hasReady">;
  readonly clock: Clock;
  readonly leads: () => boolean;
  /** Starts a consensus loop iteration, which calls `beginTurn`. */
  readonly wake: () => void;
}

/**
 * Ticks the Raft core once per `tickMs`. To save CPU on idle agents, it sleeps through ticks that the core reports as
 * no-ops and delivers them afterwards.
 *
 * Ticks that occur during a loop iteration are queued until `deliver`.
 */
export class RaftTicker implements Disposable {
  readonly #deps: Deps;
  #timer: IntervalTimer | null = null;
  #tickMs = 0;
  /** Monotonic time up to which Raft ticks have been counted; null before the first tick. */
  #countedMs: number | null = null;
  /** Number of Raft ticks to sleep through after the last counted one. */
  #sleepTicks = 0;
  /** Raft ticks since the last consensus loop iteration. */
  #quietTicks = 0;
  #queuedTicks = 0;
  #inTurn = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  start(tickMs: number): void {
    this.#tickMs = tickMs;
    this.#timer = this.#deps.clock.every(tickMs, (lateMs) => this.#onTimer(lateMs));
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
  }

  get hasQueuedTicks(): boolean {
    return this.#queuedTicks > 0;
  }

  /** Before a consensus loop iteration, delivers the no-op Raft ticks that elapsed while sleeping. */
  beginTurn(): void {
    this.#inTurn = true;
    this.#quietTicks = 0;
    if (this.#sleepTicks === 0 || this.#countedMs === null) return;
    const passed = Math.floor((this.#deps.clock.monotonicMs() - this.#countedMs) / this.#tickMs);
    const ticks = Math.min(passed, this.#sleepTicks);
    for (let i = 0; i < ticks; i += 1) this.#deps.core.tick();
    const stalled = passed > this.#sleepTicks + 1;
    this.#countedMs += (stalled ? passed : ticks) * this.#tickMs;
    this.#sleepTicks -= ticks;
  }

  /** Delivers the ticks queued during this iteration to the Raft core. Returns how many were dropped. */
  deliver(): number {
    const ticks = Math.min(this.#queuedTicks, TICKS_PER_TURN_MAX);
    const dropped = this.#queuedTicks - ticks;
    this.#queuedTicks = 0;
    for (let i = 0; i < ticks; i += 1) this.#deps.core.tick();
    return dropped;
  }

  /**
   * Reschedules the Raft tick timer when the loop goes idle; `quiet` means the only input was ticks. Under load every
   * tick fires. A sleep that is now too long is shortened; one that is too short simply ends.
   */
  endTurn(quiet: boolean): void {
    this.#inTurn = false;
    const due = this.#sleepTicks === 0 ? quiet : this.#deps.core.idleTicks() < this.#sleepTicks;
    if (due) this.#sleep();
  }

  #onTimer(lateMs: number): void {
    const dueMs = this.#deps.clock.monotonicMs() - lateMs;
    // Elapsed Raft ticks; zero if the start of a loop iteration has just counted them.
    const ticks = this.#countedMs === null ? 1 : Math.round((dueMs - this.#countedMs) / this.#tickMs);
    // Drop ticks missed because the timer was late. Also defer the first effective tick until buffered socket messages
    // have been read.
    const late = Math.floor(lateMs / this.#tickMs);
    this.#countedMs = dueMs + late * this.#tickMs;
    const counted = Math.max(0, Math.min(ticks, late > 0 ? this.#sleepTicks : this.#sleepTicks + 1));
    this.#sleepTicks = 0;
    if (this.#inTurn) {
      this.#queuedTicks += counted;
      return;
    }
    const { core, wake } = this.#deps;
    for (let i = 0; i < counted; i += 1) core.tick();
    this.#quietTicks += counted;
    this.#alignHeartbeats();
    if (core.hasReady() || this.#quietTicks >= QUIET_TICKS_MAX) wake();
    else this.#sleep();
  }

  /** Ticks a new leader ahead once, so that its heartbeats align with `HEARTBEAT_GRID_MS`. */
  #alignHeartbeats(): void {
    const { core, leads } = this.#deps;
    if (!leads() || this.#countedMs === null || this.#countedMs % HEARTBEAT_GRID_MS !== 0) return;
    while (!core.hasReady() && core.idleTicks() < SLEEP_TICKS_MAX) core.tick();
  }

  /** Sleeps until the next Raft tick that has an effect, counted from the last tick. */
  #sleep(): void {
    if (this.#countedMs === null) return;
    this.#sleepTicks = Math.min(this.#deps.core.idleTicks(), SLEEP_TICKS_MAX);
    const nextMs = this.#countedMs + (this.#sleepTicks + 1) * this.#tickMs;
    // Allow an early wake-up for heartbeats, and for a maximum-length sleep, which rarely ends with work to do.
    const mayBeEarly = this.#sleepTicks === SLEEP_TICKS_MAX || this.#deps.leads();
    const slackTicks = mayBeEarly ? this.#sleepTicks : 0;
    this.#timer?.pause(nextMs - this.#deps.clock.monotonicMs(), slackTicks * this.#tickMs);
  }
}
