import type { DiskSpace, Leader } from "./disk-space-reserve.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import { WriteFailed, type StoreDamaged, type StoreDisk } from "#agent/ports/cluster-stores.ts";
import { DISK_STALL_MS } from "#agent/cluster/registry/log/consensus-loop.ts";

/** Interval between disk checks. Querying free space takes only microseconds. */
const POLL_INTERVAL_MS = 1000;
/** Interval between free space checks on a non-leader that has enough space. */
const SLOW_POLL_INTERVAL_MS = 5000;
/**
 * How often a leader that writes nothing probes its disk. Together with DISK_STALL_MS, the transfer and an election, leadership leaves a
 * hanging disk within 10 s. A probe overwrites one block in place: 43,200 a day, 180 MB, a thousandth of a small flash disk's endurance.
 */
const PROBE_MS = 2000;
/** Interval between scrubbing chunks of the store; each takes a few milliseconds. */
const SCRUB_MS = 5000;
/** Minimum interval between full scrubs. In a small store, a new file is thus first read within a minute. */
const SCRUB_ROUND_MS = 30_000;
/** Longest that the disk may hang, or committed entries wait to be applied, before the agent should be restarted. */
const UNHEALTHY_MS = 60_000;

export interface MonitoredConsensus extends Leader {
  /** How long the current consensus iteration has been blocked on the disk; 0 if it is not. */
  readonly waitsMs: number;
  /** The write failure that stopped consensus, or null. */
  readonly failure: WriteFailed | null;
  /** Monotonic time at which the last synced write completed. */
  readonly savedAtMs: number;
  status(): Pick<RegistryStatus, "applied" | "commit" | "halted">;
  /** Transfers leadership. If that fails, suspends Raft messages until the promise settles. */
  stepDown(until: Promise<unknown>): void;
  fail(error: Error): void;
}

interface Deps {
  readonly disk: StoreDisk;
  readonly space: DiskSpace;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the running consensus, or null if this host is not in a cluster. */
  readonly consensus: () => MonitoredConsensus | null;
  readonly onDamage: (damage: StoreDamaged) => void;
  /** Reopens the stores and resumes consensus after a failed write. Rejects while the disk is still unwritable. */
  readonly resume: () => Promise<void>;
}

/**
 * Monitors the disk: an agent that cannot write must not lead, stored data is scrubbed, and consensus resumes by itself once a
 * failed disk takes writes again.
 */
export class DiskMonitor implements AsyncDisposable {
  readonly #deps: Deps;
  #timer: Disposable | null = null;
  /** The work that each poll starts. None of it waits for the rest, because any of it may hang with the disk. */
  readonly #loops: Readonly<Record<"measure" | "moveLeader" | "scrub" | "resume", Loop>>;
  #probe: { readonly sinceMs: number; readonly ended: Promise<void> } | null = null;
  #probedAtMs = -Infinity;
  #scrubAtMs: number;
  #scrubRoundAtMs = -Infinity;
  #nextMeasureMs = 0;
  #damaged = false;
  /** The applied index while it is behind the commit index, and since when it has not moved. */
  #behind: { readonly applied: number; readonly sinceMs: number } | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#scrubAtMs = deps.clock.monotonicMs() + SCRUB_MS;
    const { log } = deps;
    this.#loops = {
      measure: new Loop(deps, () => this.#measure(), {
        onError: (err) => log.error({ err }, "failed to check free disk space"),
      }),
      moveLeader: new Loop(deps, () => this.#moveLeader(), {
        onError: (err) => log.warn({ err }, "failed to move leadership off a full disk"),
      }),
      scrub: new Loop(deps, (signal) => this.#scrub(signal), {
        onError: (err) => log.warn({ err }, "the stored data could not be scrubbed"),
      }),
      resume: new Loop(deps, () => this.#resume(), {
        onError: (err) => log.debug({ err }, "disk is still not writable"),
      }),
    };
  }

  start(): void {
    void this.#deps.space.measure();
    this.#timer = this.#deps.clock.every(POLL_INTERVAL_MS, () => this.#poll());
  }

  /** For the watchdog. False when a restart may help: the disk has hung, or committed entries have not been applied, for UNHEALTHY_MS. */
  healthy(): boolean {
    const now = this.#deps.clock.monotonicMs();
    const since = [this.#probe?.sinceMs ?? now, this.#behind?.sinceMs ?? now];
    const waits = this.#deps.consensus()?.waitsMs ?? 0;
    return waits < UNHEALTHY_MS && since.every((ms) => now - ms < UNHEALTHY_MS);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timer?.[Symbol.dispose]();
    const { measure, moveLeader, scrub, resume } = this.#loops;
    for (const loop of [measure, moveLeader]) loop[Symbol.dispose]();
    // The stores are closed next, so what uses them must have ended.
    await Promise.all([scrub, resume].map((loop) => loop[Symbol.asyncDispose]()));
  }

  get #failure(): WriteFailed | null {
    return this.#deps.disk.failure ?? this.#deps.consensus()?.failure ?? null;
  }

  #poll(): void {
    const now = this.#deps.clock.monotonicMs();
    const consensus = this.#deps.consensus();
    this.#probeLeader(consensus, now);
    this.#trackApplied(consensus, now);
    for (const loop of Object.values(this.#loops)) loop.tick();
  }

  async #measure(): Promise<void> {
    const { space, clock, consensus } = this.#deps;
    const now = clock.monotonicMs();
    const isUrgent = consensus()?.leads === true || !space.enough || this.#failure !== null;
    if (!isUrgent && now < this.#nextMeasureMs) return;
    this.#nextMeasureMs = now + SLOW_POLL_INTERVAL_MS;
    await space.measure();
  }

  async #moveLeader(): Promise<void> {
    const { space } = this.#deps;
    const consensus = this.#deps.consensus();
    if (consensus?.leads === true && !space.enough) await space.moveLeader(consensus);
  }

  /** Probes an idle leader's disk, so that a hang causes a step-down even without client writes. */
  #probeLeader(consensus: MonitoredConsensus | null, now: number): void {
    const { disk } = this.#deps;
    if (this.#probe !== null) {
      if (now - this.#probe.sinceMs >= DISK_STALL_MS && consensus?.leads === true) {
        consensus.stepDown(this.#probe.ended);
      }
      return;
    }
    if (consensus?.leads !== true || consensus.waitsMs > 0 || disk.failure !== null) return;
    if (now - Math.max(this.#probedAtMs, consensus.savedAtMs) < PROBE_MS) return;
    this.#probedAtMs = now;
    const ended = disk
      .probe()
      .catch((error: unknown) => {
        if (this.#deps.consensus() === consensus && error instanceof WriteFailed) consensus.fail(error);
      })
      .finally(() => {
        this.#probe = null;
      });
    this.#probe = { sinceMs: now, ended };
  }

  #trackApplied(consensus: MonitoredConsensus | null, now: number): void {
    const { commit, applied, halted } = consensus?.status() ?? { commit: 0, applied: 0, halted: null };
    // A halted registry is reported in the status, and a restart would not help: it would halt again.
    if (commit <= applied || halted !== null) this.#behind = null;
    else if (this.#behind?.applied !== applied) this.#behind = { applied, sinceMs: now };
  }

  async #scrub(stopped: AbortSignal): Promise<void> {
    const { disk, clock, onDamage } = this.#deps;
    const now = clock.monotonicMs();
    if (now < this.#scrubAtMs || this.#damaged || disk.failure !== null) return;
    if (disk.scrubbedAll) this.#scrubRoundAtMs = now;
    this.#scrubAtMs = now + SCRUB_MS;
    try {
      const damage = await disk.scrub();
      if (damage === null || stopped.aborted) return;
      this.#damaged = true;
      onDamage(damage);
    } finally {
      if (disk.scrubbedAll)
        this.#scrubAtMs = Math.max(this.#scrubAtMs, this.#scrubRoundAtMs + SCRUB_ROUND_MS);
    }
  }

  async #resume(): Promise<void> {
    const { space, resume } = this.#deps;
    const failure = this.#failure;
    if (failure !== null && (!failure.full || space.enough)) await resume();
  }
}
