import type { MemberId } from "#shared/lib/ids.ts";

import { BucketHashes, bucketOf } from "./bucket-hashes.ts";
import { drawSome, DrawSet } from "./draw-set.ts";
import type { Status } from "./merge.ts";
import type { Rumour } from "./messages.ts";
import { Neighbourhood } from "./neighbourhood.ts";
import { Rings } from "./rings.ts";
import { Suspicion } from "./suspicion.ts";

/** This agent's SWIM state for one other member. */
export interface Held {
  readonly status: Status;
  /** SWIM incarnation number; 0 if the member has never been seen. */
  readonly incarnation: number;
  /** When the member was last known alive, directly or by gossip; null if never. */
  readonly heardMs: number | null;
  /**
   * When the member last acknowledged a probe, or null. Its own probes do not count, as only a round trip measures its
   * clock.
   */
  readonly probedMs: number | null;
  /** Set only while the member is suspect. */
  readonly suspicion: Suspicion | null;
  /** Whether the connection to the member is known to be down. */
  readonly lost: boolean;
}

type Entry = { -readonly [K in keyof Held]: Held[K] };

export function isLive(status: Status): boolean {
  return status === "alive" || status === "suspect";
}

/** SWIM table of the other members, with target selection. Work per message or tick does not grow with the cluster. */
export class MemberTable {
  readonly #self: MemberId;
  readonly #random: () => number;
  readonly #members = new Map<MemberId, Entry>();
  readonly #hashes = new BucketHashes();
  readonly #live: DrawSet;
  /** Live members whose connection is not known to be down. */
  readonly #able: DrawSet;
  readonly #dead: DrawSet;
  readonly #suspects = new Map<MemberId, Suspicion>();
  readonly #rings = new Rings();
  #voters: ReadonlySet<MemberId> = new Set();
  /** Cached peer topology; null when it must be recomputed. */
  #neighbourhood: Neighbourhood | null = null;

  constructor(self: MemberId, random: () => number) {
    this.#self = self;
    this.#random = random;
    this.#live = new DrawSet(random);
    this.#able = new DrawSet(random);
    this.#dead = new DrawSet(random);
  }

  get(peer: MemberId): Held | undefined {
    return this.#members.get(peer);
  }

  suspects(): ReadonlyMap<MemberId, Suspicion> {
    return this.#suspects;
  }

  /** Hashes of the entries of all members seen so far, including this agent. */
  get hashes(): Pick<BucketHashes, "whole" | "buckets" | "differing"> {
    return this.#hashes;
  }

  /** Updates this agent's own entry in the table hashes. */
  putSelf(status: Status, incarnation: number): void {
    this.#hashes.set(this.#self, `${status} ${incarnation}`);
  }

  /** Stores a status update for a known member. */
  put(rumour: Rumour, nowMs: number): void {
    const { peer, status, incarnation } = rumour;
    const held = this.#members.get(peer);
    if (held === undefined) return;
    held.status = status;
    held.incarnation = incarnation;
    held.suspicion = rumour.status === "suspect" ? new Suspicion(rumour.by, nowMs) : null;
    if (status === "alive") held.heardMs = nowMs;
    this.#hashes.set(peer, `${status} ${incarnation}`);
    this.#mark(peer, held);
  }

  heard(peer: MemberId, nowMs: number): void {
    const held = this.#members.get(peer);
    if (held !== undefined) held.heardMs = nowMs;
  }

  /** Records when the member last acknowledged a probe. */
  probed(peer: MemberId, nowMs: number): void {
    const held = this.#members.get(peer);
    if (held !== undefined) held.probedMs = nowMs;
  }

  setLost(peer: MemberId, lost: boolean): void {
    const held = this.#members.get(peer);
    if (held === undefined || held.lost === lost) return;
    held.lost = lost;
    this.#mark(peer, held);
  }

  /** Replaces the member list and returns the removed members. A new member counts as alive until a probe fails. */
  replace(peers: readonly MemberId[], voters: readonly MemberId[] = []): readonly MemberId[] {
    this.#neighbourhood = null;
    this.#voters = new Set(voters);
    const wanted = new Set(peers);
    wanted.delete(this.#self);
    const gone = [...this.#members.keys()].filter((peer) => !wanted.has(peer));
    for (const peer of gone) {
      this.#members.delete(peer);
      this.#rings.forget(peer);
      this.#hashes.set(peer, null);
      this.#mark(peer, null);
    }
    for (const peer of wanted) {
      if (this.#members.has(peer)) continue;
      const held: Entry = {
        status: "alive",
        incarnation: 0,
        heardMs: null,
        probedMs: null,
        suspicion: null,
        lost: false,
      };
      this.#members.set(peer, held);
      this.#mark(peer, held);
    }
    return gone;
  }

  /** Returns the other members' entries in these buckets as gossip updates. */
  rumoursIn(buckets: readonly number[]): Rumour[] {
    const wanted = new Set(buckets);
    const out: Rumour[] = [];
    for (const [peer, held] of this.#members) {
      if (held.incarnation > 0 && wanted.has(bucketOf(peer))) out.push(rumourOf(peer, held));
    }
    return out;
  }

  /** Returns the number of alive or suspect members, including this agent. */
  liveCount(): number {
    return this.#live.size + 1;
  }

  /** The peers that this agent probes and links to. Returns the same object until they may have changed. */
  get neighbourhood(): Neighbourhood {
    this.#neighbourhood ??= new Neighbourhood(
      this.#self,
      {
        members: [this.#self, ...this.#members.keys()],
        live: [this.#self, ...this.#live.items],
        voters: this.#voters,
      },
      this.#rings,
    );
    return this.#neighbourhood;
  }

  /** Returns up to `count` random live, reachable members. */
  pick(count: number, except: MemberId | null): readonly MemberId[] {
    return this.#able.draw(count, except);
  }

  /** Returns up to `count` random reachable neighbors to gossip to. */
  listeners(count: number): readonly MemberId[] {
    const { near } = this.neighbourhood;
    return near === null ? this.pick(count, null) : this.#draw(count, [...near]);
  }

  /** Returns up to `count` random members that can probe the target indirectly. */
  helpers(count: number, target: MemberId): readonly MemberId[] {
    const able = this.neighbourhood.helpersFor(target);
    return able === null ? this.pick(count, target) : this.#draw(count, able);
  }

  /** Returns a random dead member among those that this agent keeps links to, or null. */
  oneDead(): MemberId | null {
    const { links } = this.neighbourhood;
    if (links === null) return this.#dead.draw(1, null)[0] ?? null;
    const dead = this.#dead.items.filter((peer) => links.has(peer));
    return dead[Math.floor(this.#random() * dead.length)] ?? null;
  }

  /** Randomly decides whether to probe a suspect, so that on average `expected` of its neighbors do. */
  verifies(suspect: MemberId, expected: number): boolean {
    const { near } = this.neighbourhood;
    if (near?.has(suspect) === false) return false;
    return this.#random() * (near?.size ?? this.liveCount()) < expected;
  }

  #draw(count: number, from: readonly MemberId[]): readonly MemberId[] {
    const able = from.filter((peer) => this.#able.has(peer));
    return drawSome(count, able, this.#random);
  }

  #mark(peer: MemberId, held: Held | null): void {
    const live = held !== null && isLive(held.status);
    if (this.#live.mark(peer, live)) this.#neighbourhood = null;
    this.#able.mark(peer, live && !held.lost);
    this.#dead.mark(peer, held?.status === "dead");
    const suspicion = held?.suspicion ?? null;
    if (suspicion === null) this.#suspects.delete(peer);
    else this.#suspects.set(peer, suspicion);
  }
}

export function rumourOf(
  peer: MemberId,
  { status, incarnation, suspicion }: Pick<Held, "status" | "incarnation" | "suspicion">,
): Rumour {
  if (status !== "suspect") return { peer, status, incarnation };
  return { peer, status, incarnation, by: suspicion?.accuser ?? peer };
}
