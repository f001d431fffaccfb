import type { Progress } from "#agent/instances/replication/resync.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { Mirror } from "./mirror.ts";

const BACKOFF_MS = { first: 500, most: 30_000 };
/** After this many failures in a row, another host should get the replica. */
const ATTEMPTS = 4;
/** A replica that fails within this time of its resync, as on a full disk, counts as a failed resync. */
const PROBATION_MS = 60_000;
/** How long a host stays out of the choice after its attempts. */
const AVOID_MS = 600_000;

interface Deps {
  readonly clock: Clock;
  readonly log: Log;
  readonly mirror: Pick<Mirror, "resync">;
  readonly wake: () => void;
}

interface Running {
  readonly volume: Volume;
  readonly progress: Progress;
  readonly controller: AbortController;
  readonly ended: Promise<void>;
}

/** Runs one volume's resyncs beside its other work, and remembers with which hosts they fail. */
export class Resyncs {
  readonly #deps: Deps;
  #running: Running | null = null;
  #succeededMs = -Infinity;
  readonly #failures = new Map<
    MemberId,
    { readonly count: number; readonly atMs: number; readonly why: string }
  >();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** The record with which the current resync began. */
  get volume(): Volume | null {
    return this.#running?.volume ?? null;
  }

  get percent(): number | undefined {
    const { compared, all } = this.#running?.progress ?? {};
    return compared === undefined ? undefined : Math.floor((100 * compared) / Math.max(1, all ?? 0));
  }

  get failingHosts(): MemberId[] {
    const sinceMs = this.#deps.clock.monotonicMs() - AVOID_MS;
    return [...this.#failures].flatMap(([peer, { count, atMs }]) =>
      count >= ATTEMPTS && atMs > sinceMs ? [peer] : [],
    );
  }

  lastErrorWith(peer: MemberId): string | undefined {
    return this.#failures.get(peer)?.why;
  }

  /** Starts a resync, unless one runs or has just failed. */
  startIfDue(volume: Volume): void {
    const { clock, mirror, wake } = this.#deps;
    const peer = volume.replica?.host ?? "";
    const { count = 0, atMs = -Infinity } = this.#failures.get(peer) ?? {};
    if (
      this.#running !== null ||
      clock.monotonicMs() < atMs + backoffMs(Math.max(0, count - 1), BACKOFF_MS.first, BACKOFF_MS.most)
    )
      return;
    const [controller, progress] = [new AbortController(), { all: 0, compared: 0, sent: 0 }];
    const ended = mirror
      .resync(volume, progress, controller.signal)
      .then(
        () => void (this.#succeededMs = clock.monotonicMs()),
        (error: unknown) => (controller.signal.aborted ? undefined : this.#fail(peer, errorMessage(error))),
      )
      .finally(() => {
        this.#running = null;
        wake();
      });
    this.#running = { volume, progress, controller, ended };
  }

  /** Resolves once no resync changes anything. */
  async cancel(): Promise<void> {
    this.#running?.controller.abort();
    await this.#running?.ended;
  }

  /** Notes that the replica on this host has failed a write, during or after its resync. */
  noteLoss(peer: MemberId): void {
    const hasWorked = this.#deps.clock.monotonicMs() - this.#succeededMs >= PROBATION_MS;
    if (hasWorked && this.#succeededMs > (this.#failures.get(peer)?.atMs ?? -Infinity))
      this.#failures.delete(peer);
    else this.#fail(peer, "the replica failed a write, or did not respond");
  }

  forget(peer: MemberId): void {
    this.#failures.delete(peer);
  }

  #fail(peer: MemberId, why: string): void {
    const before = this.#failures.get(peer);
    if (why !== before?.why)
      this.#deps.log.warn({ reason: why }, "failed to resync a volume's replica; retrying");
    this.#failures.set(peer, { count: (before?.count ?? 0) + 1, atMs: this.#deps.clock.monotonicMs(), why });
  }
}
