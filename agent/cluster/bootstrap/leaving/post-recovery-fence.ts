import { membershipQuery, queryMembership } from "./membership-query-client.ts";
import { yieldToIncarnation, type YieldDeps } from "./stop-and-back-up.ts";
import type { SplitBrainTracker } from "./split-brain-tracker.ts";
import { LeaderMonitor } from "./leader-last-seen.ts";
import type { MembershipReply } from "#agent/cluster/bootstrap/protocol/membership-query-messages.ts";
import type { Bootstrap } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { JoinTransport, Transport } from "#agent/ports/mesh-transport.ts";
import {
  decideOnSplit,
  type LaterIncarnation,
  type LeaderEvidence,
  type SplitDecision,
} from "#shared/cluster/bootstrap/split-brain.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";

/** Interval between queries of the recovered cluster while this host has not decided whether to leave. */
const POLL_INTERVAL_MS = 1000;
/** Poll interval while both sides of a split brain stay active, or while this host cannot write a backup. */
const SLOW_POLL_INTERVAL_MS = 30_000;
/** Consecutive failed queries of the recovered cluster after which this host decides alone whether to leave. */
const FAILED_QUERIES_MAX = 5;

export interface PostRecoveryFenceDeps extends YieldDeps {
  readonly transport: Pick<Transport, "onPeer"> & Pick<JoinTransport, "openJoin">;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly bootstrap: Pick<Bootstrap, "state"> & { removed(reason: string): Promise<void> };
  readonly split: Pick<SplitBrainTracker, "report">;
  readonly clock: Clock;
}

interface NewerPeer {
  readonly peer: MemberId;
  readonly incarnation: number;
}

/**
 * Decides what this host does when its cluster was recovered without it (see shared/cluster/bootstrap/split-brain.ts). A remnant of a
 * lost cluster leaves automatically. A member of a still-working incarnation stays and reports a split brain for as
 * long as the other exists, as do two independent recoveries.
 *
 * Only members listed in the local registry are trusted: their peer ids are authenticated, and no other host can have
 * recovered the cluster.
 */
export class PostRecoveryFence implements AsyncDisposable {
  readonly #deps: PostRecoveryFenceDeps;
  readonly #stop = new AbortController();
  #watch: Disposable | null = null;
  #newerPeer: NewerPeer | null = null;
  #polling: Promise<void> | null = null;
  /** Whether the newer cluster incarnation has been seen since the split was last reported. */
  #seenSinceReport = false;
  /** This host's cluster identity, and the latest monotonic time at which a recovery can have superseded it. */
  #recovery: { readonly own: ClusterIdentity; readonly byMs: number } | null = null;

  constructor(deps: PostRecoveryFenceDeps) {
    this.#deps = deps;
  }

  start(): void {
    this.#watch = this.#deps.transport.onPeer((event) => {
      if (event.type === "outlived") this.onNewerIncarnation(event.peer, event.incarnation);
      if (event.type === "apart") this.#reportRivalRecovery(event.peer, event.incarnation);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#watch?.[Symbol.dispose]();
    this.#stop.abort();
    await this.#polling;
  }

  onNewerIncarnation(peer: MemberId, incarnation: number): void {
    const later = { peer, incarnation };
    const own = this.#supersededIdentity(later);
    if (this.#stop.signal.aborted || own === null) return;
    this.#newerPeer = later;
    this.#seenSinceReport = true;
    this.#recoveredMsAgo(own, 0);
    this.#polling ??= this.#pollUntilDecided(later).finally(() => {
      this.#polling = null;
    });
  }

  /** Reports a split between two independent recoveries. They rank equally, so neither shuts down automatically. */
  #reportRivalRecovery(peer: MemberId, incarnation: number): void {
    const { participation, split } = this.#deps;
    const lastRecovery = participation.identity?.recoveries?.at(-1);
    const partedAt = lastRecovery === undefined ? null : lastRecovery.index + RECOVERY_INDEX_GAP;
    split.report({ incarnation, peer, partedAt });
  }

  /** Returns this host's cluster identity if the peer could have recovered that cluster, otherwise null. */
  #supersededIdentity({ peer, incarnation }: NewerPeer): ClusterIdentity | null {
    const { registry, participation, bootstrap } = this.#deps;
    const own = participation.identity;
    // Ignore the peer during a local recovery, which replaces the membership. If that fails, the peer is reported
    // again.
    if (bootstrap.state.name !== "completed" || own === null || incarnation <= own.incarnation) return null;
    return registry.state.members.has(peer) ? own : null;
  }

  /** Updates and returns the lower bound on the time since the cluster was recovered without this host. */
  #recoveredMsAgo(own: ClusterIdentity, knownMsAgo: number): number {
    const nowMs = this.#deps.clock.monotonicMs();
    const before = this.#recovery?.own === own ? this.#recovery.byMs : nowMs;
    const byMs = Math.min(before, nowMs - knownMsAgo);
    this.#recovery = { own, byMs };
    return nowMs - byMs;
  }

  /** Polls the cluster that was recovered without this host, until this host leaves or the split ends. Never rejects. */
  async #pollUntilDecided(first: NewerPeer): Promise<void> {
    const { clock, log } = this.#deps;
    const { signal } = this.#stop;
    const leaders = new LeaderMonitor(this.#deps);
    let failedQueries = 0;
    let waitMs: number | null = 0;
    while (waitMs !== null && !signal.aborted) {
      const later = this.#newerPeer ?? first;
      try {
        const reply = await this.#query(later, leaders.check());
        failedQueries = reply === null ? failedQueries + 1 : 0;
        const decides = reply !== null || failedQueries >= FAILED_QUERIES_MAX;
        waitMs = decides ? await this.#decide(later, reply, leaders) : POLL_INTERVAL_MS;
      } catch (error) {
        log.error({ err: error }, "the cluster was recovered without this host, which cannot yield yet");
        waitMs = SLOW_POLL_INTERVAL_MS;
      }
      if (waitMs !== null) await clock.sleep(waitMs, signal).catch(() => undefined);
    }
  }

  /** Queries the peer. Returns null unless it responds as a member of a newer cluster incarnation. */
  async #query(later: NewerPeer, { ledMsAgo }: LeaderEvidence): Promise<MembershipReply | null> {
    const own = this.#supersededIdentity(later);
    if (own === null) return null;
    const { peer } = later;
    const { clusterId, incarnation } = own;
    const meshAddrs = this.#deps.registry.state.members.get(peer)?.mesh_addrs ?? [];
    const led = ledMsAgo === null ? {} : { led_ms_ago: ledMsAgo };
    const query = { ...membershipQuery(own), ...led };
    const reply = await queryMembership(this.#deps, { peer, meshAddrs }, query, this.#stop.signal);
    return reply?.cluster_id === clusterId && reply.incarnation > incarnation ? reply : null;
  }

  /** Decides whether to wait, stay or leave after a missed recovery. Returns ms to the next poll; null if done. */
  async #decide(
    later: NewerPeer,
    reply: MembershipReply | null,
    leaders: LeaderMonitor,
  ): Promise<number | null> {
    const { split, bootstrap } = this.#deps;
    const own = this.#supersededIdentity(later);
    const isGone = reply === null && !this.#seenSinceReport;
    if (isGone || this.#stop.signal.aborted || own === null) return null;
    const { incarnation = later.incarnation, parting } = reply ?? {};
    const other = { incarnation, peer: later.peer, partedAt: parting?.index ?? null };
    const recoveredMsAgo = this.#recoveredMsAgo(own, parting?.recovered_ms_ago ?? 0);
    const knowsSplit = parting?.knows_split ?? false;
    switch (await decideStance({ recoveredMsAgo, knowsSplit }, leaders)) {
      case "waits":
        return POLL_INTERVAL_MS;
      case "stands":
        this.#seenSinceReport = false;
        split.report(other);
        return SLOW_POLL_INTERVAL_MS;
      case "gives_way": {
        const { reason } = await yieldToIncarnation(this.#deps, other);
        await bootstrap.removed(reason);
        return null;
      }
    }
  }
}

async function decideStance(later: LaterIncarnation, leaders: LeaderMonitor): Promise<SplitDecision> {
  const stance = decideOnSplit(leaders.check(), later);
  return stance === "gives_way" ? decideOnSplit(await leaders.checkWithLog(), later) : stance;
}
