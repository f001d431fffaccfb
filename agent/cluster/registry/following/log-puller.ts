import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Leadership } from "#agent/cluster/registry/log/leader-info.ts";
import { type ConsensusLoop, runInLoop } from "#agent/cluster/registry/log/consensus-loop.ts";
import { type PullResponse, RPC } from "#agent/cluster/registry/protocol/rpc-schemas.ts";
import type { SendTimeEstimator } from "#agent/cluster/registry/state/send-time-estimator.ts";
import type { Freshness } from "#agent/cluster/registry/state/staleness-tracker.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";

/** Network time allowed for the response to a log pull, on top of the long-poll wait. */
const RESPONSE_MARGIN_MS = 2000;
/** How long a failed or stale peer is deprioritized as a log source. */
const AVOIDED_MS = 5000;
const RETRY_DELAY_MS = 200;
/** A peer whose registry is staler than this is itself partitioned, so another peer is preferred. */
const STALE_MS = 3000;

interface Deps {
  readonly loop: ConsensusLoop;
  readonly transport: Pick<Transport, "self" | "request" | "connected" | "onPeer">;
  readonly clock: Clock;
  readonly log: Log;
  readonly freshness: Freshness;
  readonly arrivals: SendTimeEstimator;
  readonly applied: () => number;
  /** Fetches the peer's newest registry snapshot and passes it to the Raft core. */
  readonly fetchSnapshot: (from: MemberId) => Promise<void>;
}

/**
 * Pulls committed entries for members that the leader does not replicate to. Prefers a voter chosen by hash, to spread
 * the load; then the leader, whose load should not grow with the host count; then any other member.
 */
export class LogPuller {
  readonly #deps: Deps;
  readonly #waitMs: number;
  readonly #avoidedUntil = new Map<MemberId, number>();
  #lastPeer: MemberId | null = null;
  #leadership: Leadership & { readonly atMs: number } = { leader: null, term: 0, atMs: -Infinity };
  #stop: AbortController | null = null;

  constructor(deps: Deps, options: { readonly pullWaitMs: number }) {
    this.#deps = deps;
    this.#waitMs = options.pullWaitMs;
  }

  get running(): boolean {
    return this.#stop !== null;
  }

  /** The leader according to the latest pull responses; `leader` is null once they are too old. */
  get leadership(): Leadership {
    const { leader, term, atMs } = this.#leadership;
    const recent = this.#deps.clock.monotonicMs() - atMs <= this.#waitMs + STALE_MS;
    return { leader: recent ? leader : null, term };
  }

  start(): void {
    if (this.#stop !== null) return;
    const stop = new AbortController();
    this.#stop = stop;
    this.#lastPeer = null;
    void this.#run(stop.signal).catch((error: unknown) => {
      if (!stop.signal.aborted) this.#deps.log.error({ err: error }, "pulling the registry has stopped");
    });
  }

  stop(): void {
    this.#stop?.abort(new Error("log replication has stopped"));
    this.#stop = null;
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#deps;
    while (!signal.aborted) {
      const peer = this.#choose();
      if (peer === null) {
        await this.#waitForPeer(signal);
        continue;
      }
      try {
        await this.#pull(peer, signal);
      } catch (error) {
        if (signal.aborted) return;
        log.debug({ peer, err: error }, "a pull failed");
        this.#avoid(peer);
        await clock.sleep(RETRY_DELAY_MS, signal);
      }
    }
  }

  async #waitForPeer(signal: AbortSignal): Promise<void> {
    const { transport, clock } = this.#deps;
    const connected = Promise.withResolvers<void>();
    using _listening = transport.onPeer(({ type }) => {
      if (type === "up") connected.resolve();
    });
    await Promise.race([connected.promise, clock.sleep(RETRY_DELAY_MS, signal)]);
  }

  async #pull(peer: MemberId, signal: AbortSignal): Promise<void> {
    const { loop, transport, clock, freshness, arrivals } = this.#deps;
    // Above its commit index this log may hold entries that were never committed: those must be replaced, so pull from there.
    const from = loop.status.commit + 1;
    // Only responses reveal the leader, so while it is unknown, query a new peer without long-polling. A new leader's
    // first entry ends any long poll.
    const waitMs = this.leadership.leader === null && peer !== this.#lastPeer ? 0 : this.#waitMs;
    this.#lastPeer = peer;
    const options = { timeoutMs: waitMs + RESPONSE_MARGIN_MS, signal };
    const body = await RPC.pull.send(transport, peer, { from, waitMs }, options);
    const sentMs = arrivals.sentMs(clock.monotonicMs());
    const response = RPC.pull.parseResponse(body, peer);
    this.#noteLeader(response, sentMs);
    if (response.snapshot) await this.#deps.fetchSnapshot(peer);
    else if (response.entries.length > 0) await this.#feed(response);
    if (response.ageMs !== null) {
      freshness.recordLeaderCommit(response.commit, sentMs - response.ageMs, this.#deps.applied());
    }
    if (response.ageMs === null || response.ageMs > STALE_MS) this.#avoid(peer);
  }

  /** Feeds entries to the Raft core and resolves once it has them, so that the next pull starts after them. */
  #feed({ entries, commit }: PullResponse): Promise<void> {
    return runInLoop(this.#deps.loop, (core) => void core.feed(entries, commit));
  }

  /**
   * Records the reported leader, backdated by the peer's staleness. Otherwise two members pulling from each other would
   * report a dead leader forever.
   */
  #noteLeader({ leader, term, ageMs }: PullResponse, sentMs: number): void {
    const before = this.#leadership;
    if (term < before.term) return;
    if (leader === null && term === before.term) return;
    const atMs = sentMs - (ageMs ?? Infinity);
    const same = leader === before.leader && term === before.term;
    this.#leadership = { leader, term, atMs: same ? Math.max(atMs, before.atMs) : atMs };
  }

  /** Picks the peer to pull the log from, by hash. Hashes only the preferred group, as there may be hundreds. */
  #choose(): MemberId | null {
    const { loop, transport, clock } = this.#deps;
    const { voters } = loop.status.config;
    const { leader } = this.leadership;
    const now = clock.monotonicMs();
    const groupOf = (peer: MemberId): number => {
      const avoided = (this.#avoidedUntil.get(peer) ?? 0) > now;
      return (avoided ? 3 : 0) + (peer === leader ? 1 : voters.includes(peer) ? 0 : 2);
    };
    const groups = Map.groupBy(transport.connected(), groupOf);
    const best = groups.get(Math.min(...groups.keys())) ?? [];
    const ranked = best
      .map((peer) => ({ peer, rank: fnv1a64(`${transport.self} ${peer}`) }))
      .sort((a, b) => (a.rank < b.rank ? -1 : 1));
    return ranked[0]?.peer ?? null;
  }

  #avoid(peer: MemberId): void {
    const now = this.#deps.clock.monotonicMs();
    for (const [other, until] of this.#avoidedUntil) if (until <= now) this.#avoidedUntil.delete(other);
    this.#avoidedUntil.set(peer, now + AVOIDED_MS);
  }
}
