import { askMember } from "./ask-member.ts";
import { giveWay, type GiveWayDeps } from "./give-way.ts";
import type { KnownSplit } from "./known-split.ts";
import { LeaderWatch } from "./leader-watch.ts";
import type { MembershipReply } from "#agent/bootstrap/protocol/membership-messages.ts";
import type { Bootstrap } from "#agent/ports/bootstrap.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterIdentity } from "#agent/ports/store.ts";
import type { StrangerTransport, Transport } from "#agent/ports/transport.ts";
import { stanceOf, type LaterIncarnation, type Leadership, type Stance } from "#shared/bootstrap/split.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { RECOVERY_INDEX_GAP } from "#shared/lib/limits.ts";

/** Interval between queries of the recovered cluster while this host has not decided whether to leave. */
const LOOK_MS = 1000;
/** Query interval while both sides of the split stay active, or while this host cannot write a backup. */
const SETTLED_MS = 30_000;
/** Number of consecutive failed queries after which this host decides from local information alone. */
const UNANSWERED_MAX = 5;

export interface FenceDeps extends GiveWayDeps {
  readonly transport: Pick<Transport, "onPeer"> & Pick<StrangerTransport, "openJoin">;
  readonly registry: Pick<Registry, "state" | "status">;
  readonly bootstrap: Pick<Bootstrap, "state"> & { removed(reason: string): Promise<void> };
  readonly split: Pick<KnownSplit, "met">;
  readonly clock: Clock;
}

/** A member that belongs to a later incarnation of the cluster. */
interface Later {
  readonly peer: MemberId;
  readonly incarnation: number;
}

/**
 * Decides what this host does when its cluster was recovered without it (see shared/bootstrap/split.ts). A remnant of a
 * lost cluster leaves automatically. A member of a still-working incarnation stays and reports a split brain for as
 * long as the other exists, as do two independent recoveries.
 *
 * Only members listed in the local registry are trusted: their peer ids are authenticated, and no other host can have
 * recovered the cluster.
 */
export class Fence implements AsyncDisposable {
  readonly #deps: FenceDeps;
  readonly #stop = new AbortController();
  #watch: Disposable | null = null;
  #later: Later | null = null;
  #meeting: Promise<void> | null = null;
  /** Whether the newer cluster incarnation has been seen since the split was last reported. */
  #heard = false;
  /** Latest monotonic time at which the recovery that superseded `own` can have happened. */
  #recovery: { readonly own: ClusterIdentity; readonly byMs: number } | null = null;

  constructor(deps: FenceDeps) {
    this.#deps = deps;
  }

  start(): void {
    this.#watch = this.#deps.transport.onPeer((event) => {
      if (event.type === "outlived") this.outlived(event.peer, event.incarnation);
      if (event.type === "apart") this.#standBeside(event.peer, event.incarnation);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#watch?.[Symbol.dispose]();
    this.#stop.abort();
    await this.#meeting;
  }

  /** Handles an authenticated peer that belongs to a newer incarnation of the cluster. */
  outlived(peer: MemberId, incarnation: number): void {
    const later = { peer, incarnation };
    const own = this.#ownBefore(later);
    if (this.#stop.signal.aborted || own === null) return;
    this.#later = later;
    this.#heard = true;
    this.#recoveredMsAgo(own, 0);
    this.#meeting ??= this.#meet(later).finally(() => {
      this.#meeting = null;
    });
  }

  /** Reports a split between two independent recoveries. They rank equally, so neither shuts down automatically. */
  #standBeside(peer: MemberId, incarnation: number): void {
    const { participation, split } = this.#deps;
    const made = participation.identity?.recoveries?.at(-1);
    split.met({ incarnation, peer, partedAt: made === undefined ? null : made.index + RECOVERY_INDEX_GAP });
  }

  /** Returns this host's cluster identity if the peer could have recovered that cluster, otherwise null. */
  #ownBefore({ peer, incarnation }: Later): ClusterIdentity | null {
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

  /** Polls the newer cluster incarnation until this host has left or the conflict is gone. Never rejects. */
  async #meet(first: Later): Promise<void> {
    const { clock, log } = this.#deps;
    const { signal } = this.#stop;
    const leaders = new LeaderWatch(this.#deps);
    let unanswered = 0;
    let waitMs: number | null = 0;
    while (waitMs !== null && !signal.aborted) {
      const later = this.#later ?? first;
      try {
        const reply = await this.#ask(later, leaders.look());
        unanswered = reply === null ? unanswered + 1 : 0;
        const decides = reply !== null || unanswered >= UNANSWERED_MAX;
        waitMs = decides ? await this.#decide(later, reply, leaders) : LOOK_MS;
      } catch (error) {
        log.error({ err: error }, "the cluster was recovered without this host, which cannot yield yet");
        waitMs = SETTLED_MS;
      }
      if (waitMs !== null) await clock.sleep(waitMs, signal).catch(() => undefined);
    }
  }

  /** Queries the peer. Returns null unless it responds as a member of a newer cluster incarnation. */
  async #ask(later: Later, { ledMsAgo }: Leadership): Promise<MembershipReply | null> {
    const own = this.#ownBefore(later);
    if (own === null) return null;
    const { peer } = later;
    const { clusterId, incarnation } = own;
    const meshAddrs = this.#deps.registry.state.members.get(peer)?.mesh_addrs ?? [];
    const led = ledMsAgo === null ? {} : { led_ms_ago: ledMsAgo };
    const question = { v: 1, ask: "membership", cluster_id: clusterId, incarnation, ...led } as const;
    const reply = await askMember(this.#deps, { peer, meshAddrs }, question, this.#stop.signal);
    return reply?.cluster_id === clusterId && reply.incarnation > incarnation ? reply : null;
  }

  /** Decides whether to wait, stay or leave. Returns the milliseconds until the next poll, or null when done. */
  async #decide(later: Later, reply: MembershipReply | null, leaders: LeaderWatch): Promise<number | null> {
    const { split, bootstrap } = this.#deps;
    const own = this.#ownBefore(later);
    const isGone = reply === null && !this.#heard;
    if (isGone || this.#stop.signal.aborted || own === null) return null;
    const { incarnation = later.incarnation, parting } = reply ?? {};
    const other = { incarnation, peer: later.peer, partedAt: parting?.index ?? null };
    const recoveredMsAgo = this.#recoveredMsAgo(own, parting?.recovered_ms_ago ?? 0);
    const knowsSplit = parting?.knows_split ?? false;
    switch (await stanceBefore({ recoveredMsAgo, knowsSplit }, leaders)) {
      case "waits":
        return LOOK_MS;
      case "stands":
        this.#heard = false;
        split.met(other);
        return SETTLED_MS;
      case "gives_way": {
        const { reason } = await giveWay(this.#deps, other);
        await bootstrap.removed(reason);
        return null;
      }
    }
  }
}

async function stanceBefore(later: LaterIncarnation, leaders: LeaderWatch): Promise<Stance> {
  const stance = stanceOf(leaders.look(), later);
  return stance === "gives_way" ? stanceOf(await leaders.lookAtLog(), later) : stance;
}
