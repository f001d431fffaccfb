import type { ControllerView } from "#agent/ports/controllers.ts";
import { BACKOFF_MS, POLL_MS, STABLE_MS } from "#shared/databases/ha/timing.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** A longer gap between two runs of a controller means that the leader has stalled. */
const STALL_MS_MIN = 1000;

interface Release {
  /** The record's mark after the release. */
  readonly mark: number;
  /** The Raft term in which this agent submitted the release. */
  readonly term: number;
  readonly submittedMs: number;
}

/**
 * This leader's observations of a replica set's primary or an instance's host, used to bound the lease that it may hold
 * (see `LeaseManager`). Times are monotonic.
 */
export class FailoverTracker {
  /** When the primary record last changed. */
  sinceMs: number;
  /** When the primary was named or last known to accept writes. */
  provenMs: number;
  isChanging = false;
  retryAtMs = 0;
  nextElectionAtMs = 0;
  #mark: number;
  /** Number of consecutive primary elections at short intervals, and the time of the last one. */
  #rapidElections = 0;
  #lastElectionMs = -Infinity;
  /** This leader's last release of a primary or instance, and when the lease expires. */
  #release: (Release & { endsMs: number | null }) | null = null;

  /** When the lease was last checked, and when the last stall that prolonged the wait ended. */
  #checkedMs = Infinity;
  #resumedMs = -Infinity;

  constructor(mark: number, nowMs: number) {
    this.#mark = mark;
    this.sinceMs = nowMs;
    this.provenMs = nowMs;
  }

  /**
   * @param mark Identifies the tracked record's state: the primary's term or, without a primary, the negated
   *   configuration version, because the replica set may have had one between two versions.
   */
  observe(mark: number, nowMs: number): void {
    if (this.#mark === mark) return;
    this.#mark = mark;
    this.sinceMs = nowMs;
    this.provenMs = nowMs;
  }

  /** Records a committed release of a primary or instance that this agent submitted as leader. */
  recordRelease(release: Release): void {
    this.#release = { ...release, endsMs: null };
  }

  /**
   * Returns the time by which all leases granted before the last record change have expired.
   *
   * @param host The possible lease holder, or null if unknown.
   */
  freeFromMs(
    view: Pick<ControllerView, "term" | "lastBarrierMs">,
    { host, leaseMs }: { readonly host: MemberId | null; readonly leaseMs: number },
  ): number {
    const provenMs = host === null ? null : this.#leaseEndsMs(view, host, leaseMs);
    return Math.min(this.sinceMs + leaseMs, provenMs ?? Infinity);
  }

  /**
   * Returns when the current holder's lease counts as expired unless it is renewed. After a stall, renewals may be
   * waiting in this leader's sockets, so it takes a moment to read them, once per renewal.
   */
  lapsesMs(
    { nowMs, lastBarrierMs }: Pick<ControllerView, "nowMs" | "lastBarrierMs">,
    { host, leaseMs }: { readonly host: MemberId; readonly leaseMs: number },
  ): number {
    const endsMs = Math.max(lastBarrierMs(host), this.sinceMs) + leaseMs;
    const hasStalled = nowMs - this.#checkedMs > STALL_MS_MIN;
    if (hasStalled && this.#resumedMs + POLL_MS <= endsMs) this.#resumedMs = nowMs;
    this.#checkedMs = nowMs;
    return Math.max(endsMs, this.#resumedMs + POLL_MS);
  }

  /** Records a primary election and delays the next one, unless this is the first after a stable period. */
  recordElection(nowMs: number): void {
    const isLate = nowMs - this.#lastElectionMs >= STABLE_MS;
    this.#rapidElections = isLate ? 0 : this.#rapidElections + 1;
    this.#lastElectionMs = nowMs;
    const waitMs = backoffMs(this.#rapidElections - 1, POLL_MS, BACKOFF_MS);
    this.nextElectionAtMs = nowMs + (this.#rapidElections === 0 ? 0 : waitMs);
  }

  /**
   * Returns the expiry of the last lease that `host` could have obtained before the release, or null if unknown. The
   * expiry is known only while this agent leads in the term of the release: it has then received every earlier lease
   * request, except those served before its election. It is never earlier than the release: a host that got no lease
   * in its term last asked for one long ago, while its predecessor was still writing.
   */
  #leaseEndsMs(
    { term, lastBarrierMs }: Pick<ControllerView, "term" | "lastBarrierMs">,
    host: MemberId,
    leaseMs: number,
  ): number | null {
    const release = this.#release;
    if (release === null || release.mark !== this.#mark) return null;
    if (release.endsMs === null && release.term === term)
      release.endsMs = Math.max(lastBarrierMs(host) + leaseMs, release.submittedMs);
    return release.endsMs;
  }
}
