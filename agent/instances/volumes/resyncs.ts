import type { Progress } from "#agent/instances/replication/resync.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { Mirror } from "./mirror.ts";

const BACKOFF_MS = { first: 500, most: 30_000 };
/** After this many failures in a row, over longer than it takes to notice a reboot, another host should get the replica. */
const FAILING = { count: 4, ms: 15_000 };
/** A replica that fails within this time of its resync, as on a full disk, counts as a failed resync. */
const PROBATION_MS = 60_000;
/** How long a host stays out of the choice after its attempts. */
const AVOID_MS = 600_000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly mirror: Pick<Mirror, "renew" | "resync">;
  readonly wake: () => void;
}

interface Running {
  readonly volume: Volume;
  readonly progress: Progress;
  readonly controller: AbortController;
  readonly ended: Promise<void>;
}

/** A series of failures with one host. */
interface Failures {
  readonly count: number;
  readonly firstMs: number;
  readonly lastMs: number;
  readonly why: string;
  /** Set if a resync has succeeded since. */
  readonly healedMs?: number;
}

/** Runs one volume's resyncs beside its other work, and remembers with which hosts they fail. */
export class Resyncs {
  readonly #deps: Deps;
  #running: Running | null = null;
  #shown = 0;
  readonly #failures = new Map<MemberId, Failures>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** The record with which the current resync began. */
  get volume(): Volume | null {
    return this.#running?.volume ?? null;
  }

  get percent(): number | undefined {
    const { compared, all } = this.#running?.progress ?? {};
    if (compared === undefined) return undefined;
    // The blocks that were copied beside writes are compared again, which must not look like a setback.
    this.#shown = Math.max(this.#shown, Math.min(99, Math.floor((100 * compared) / Math.max(1, all ?? 0))));
    return this.#shown;
  }

  get failingHosts(): MemberId[] {
    return [...this.#failures.keys()].filter((peer) => {
      const { count = 0, firstMs = 0, lastMs = 0, healedMs } = this.#recentWith(peer) ?? {};
      return healedMs === undefined && count >= FAILING.count && lastMs - firstMs >= FAILING.ms;
    });
  }

  lastErrorWith(peer: MemberId): string | undefined {
    const { why, healedMs } = this.#recentWith(peer) ?? {};
    return healedMs === undefined ? why : undefined;
  }

  /** Starts a resync, unless one runs or has just failed. Calls must not overlap. */
  async startIfDue(seen: Volume): Promise<void> {
    const { clock, mirror, wake } = this.#deps;
    const peer = seen.replica?.host ?? "";
    const { count = 1, lastMs = -Infinity } = this.#recentWith(peer) ?? {};
    const dueMs = lastMs + backoffMs(count - 1, BACKOFF_MS.first, BACKOFF_MS.most);
    if (this.#running !== null || clock.monotonicMs() < dueMs) return;
    const volume = await mirror.renew(seen);
    const [controller, progress] = [new AbortController(), { all: 0, compared: 0, sent: 0 }];
    const ended = mirror
      .resync(volume, progress, controller.signal)
      .then(
        () => this.#noteSuccess(peer),
        (error: unknown) => (controller.signal.aborted ? undefined : this.#fail(peer, errorMessage(error))),
      )
      .finally(() => {
        this.#running = null;
        wake();
      });
    [this.#running, this.#shown] = [{ volume, progress, controller, ended }, 0];
  }

  /** Resolves once no resync changes anything. */
  async cancel(): Promise<void> {
    this.#running?.controller.abort();
    await this.#running?.ended;
  }

  /** Notes that the replica on this host has failed a write, during or after its resync. */
  noteLoss(peer: MemberId): void {
    this.#fail(peer, "the replica failed a write, or did not respond");
  }

  forget(peer: MemberId): void {
    this.#failures.delete(peer);
  }

  #recentWith(peer: MemberId): Failures | undefined {
    const failures = this.#failures.get(peer);
    const { lastMs = -Infinity, healedMs } = failures ?? {};
    const endMs = healedMs === undefined ? lastMs + AVOID_MS : healedMs + PROBATION_MS;
    return this.#deps.clock.monotonicMs() < endMs ? failures : undefined;
  }

  #noteSuccess(peer: MemberId): void {
    const failures = this.#recentWith(peer);
    if (failures !== undefined)
      this.#failures.set(peer, { healedMs: this.#deps.clock.monotonicMs(), ...failures });
  }

  #fail(peer: MemberId, why: string): void {
    const { clock, log } = this.#deps;
    const lastMs = clock.monotonicMs();
    const { count = 0, firstMs = lastMs, why: before } = this.#recentWith(peer) ?? {};
    if (why !== before) log.warn({ reason: why }, "failed to resync a volume's replica; retrying");
    this.#failures.set(peer, { count: count + 1, firstMs, lastMs, why });
  }
}
