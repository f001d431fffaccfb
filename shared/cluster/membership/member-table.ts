import type { MemberId } from "#shared/lib/ids.ts";

import { BucketHashes, bucketOf } from "./table-bucket-hashes.ts";
import { randomSample, SampleSet } from "./random-sample-set.ts";
import type { Status } from "./status-precedence.ts";
import type { GossipUpdate } from "./swim-messages.ts";
import { Neighbourhood } from "./peer-topology.ts";
import { Rings } from "./neighbor-hash-rings.ts";
import { Suspicion } from "./suspicion-timeout.ts";

/** This agent's SWIM state for one other member. */
export interface MemberEntry {
  readonly status: Status;
  /** SWIM incarnation number; 0 if the member has never been seen. */
  readonly incarnation: number;
  /** When the member was last known alive, directly or by gossip; null if never. */
  readonly heardMs: number | null;
  /** Time of the member's last ack, or null. Its own pings do not count: only round trips measure clocks. */
  readonly probedMs: number | null;
  /** The pending suspicion that the member has failed. Set only while its status is suspect. */
  readonly suspicion: Suspicion | null;
  /** Whether the connection to the member is known to be down. */
  readonly lost: boolean;
}

type Entry = { -readonly [K in keyof MemberEntry]: MemberEntry[K] };

export function isLive(status: Status): boolean {
  return status === "alive" || status === "suspect";
}

/** SWIM table of the other members, with target selection. Work per message or tick does not grow with the cluster. */
export class MemberTable {
  readonly #self: MemberId;
  readonly #random: () => number;
  readonly #members = new Map<MemberId, Entry>();
  readonly #hashes = new BucketHashes();
  readonly #live: SampleSet;
  /** Live members whose connection is not known to be down. */
  readonly #reachable: SampleSet;
  readonly #dead: SampleSet;
  readonly #suspects = new Map<MemberId, Suspicion>();
  readonly #rings = new Rings();
  #voters: ReadonlySet<MemberId> = new Set();
  /** Cached peer topology; null when it must be recomputed. */
  #neighbourhood: Neighbourhood | null = null;

  constructor(self: MemberId, random: () => number) {
    this.#self = self;
    this.#random = random;
    this.#live = new SampleSet(random);
    this.#reachable = new SampleSet(random);
    this.#dead = new SampleSet(random);
  }

  get(peer: MemberId): MemberEntry | undefined {
    return this.#members.get(peer);
  }

  suspects(): ReadonlyMap<MemberId, Suspicion> {
    return this.#suspects;
  }

  /** Hashes of the entries of all members seen so far, including this agent. */
  get hashes(): Pick<BucketHashes, "whole" | "buckets" | "differing"> {
    return this.#hashes;
  }

  putSelf(status: Status, incarnation: number): void {
    this.#hashes.set(this.#self, `${status} ${incarnation}`);
  }

  put(update: GossipUpdate, nowMs: number): void {
    const { peer, status, incarnation } = update;
    const entry = this.#members.get(peer);
    if (entry === undefined) return;
    entry.status = status;
    entry.incarnation = incarnation;
    entry.suspicion = update.status === "suspect" ? new Suspicion(update.by, nowMs) : null;
    if (status === "alive") entry.heardMs = nowMs;
    this.#hashes.set(peer, `${status} ${incarnation}`);
    this.#mark(peer, entry);
  }

  recordContact(peer: MemberId, nowMs: number): void {
    const entry = this.#members.get(peer);
    if (entry !== undefined) entry.heardMs = nowMs;
  }

  recordAck(peer: MemberId, nowMs: number): void {
    const entry = this.#members.get(peer);
    if (entry !== undefined) entry.probedMs = nowMs;
  }

  setLost(peer: MemberId, lost: boolean): void {
    const entry = this.#members.get(peer);
    if (entry === undefined || entry.lost === lost) return;
    entry.lost = lost;
    this.#mark(peer, entry);
  }

  /** Replaces the member list and returns the removed members. A new member counts as alive until a probe fails. */
  replace(peers: readonly MemberId[], voters: readonly MemberId[] = []): readonly MemberId[] {
    this.#neighbourhood = null;
    this.#voters = new Set(voters);
    const desired = new Set(peers);
    desired.delete(this.#self);
    const gone = [...this.#members.keys()].filter((peer) => !desired.has(peer));
    for (const peer of gone) {
      this.#members.delete(peer);
      this.#rings.forget(peer);
      this.#hashes.set(peer, null);
      this.#mark(peer, null);
    }
    for (const peer of desired) {
      if (this.#members.has(peer)) continue;
      const entry: Entry = {
        status: "alive",
        incarnation: 0,
        heardMs: null,
        probedMs: null,
        suspicion: null,
        lost: false,
      };
      this.#members.set(peer, entry);
      this.#mark(peer, entry);
    }
    return gone;
  }

  updatesIn(buckets: readonly number[]): GossipUpdate[] {
    const desired = new Set(buckets);
    const out: GossipUpdate[] = [];
    for (const [peer, entry] of this.#members) {
      if (entry.incarnation > 0 && desired.has(bucketOf(peer))) out.push(toGossipUpdate(peer, entry));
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
    return this.#reachable.sample(count, except);
  }

  gossipTargets(count: number): readonly MemberId[] {
    const { near } = this.neighbourhood;
    return near === null ? this.pick(count, null) : this.#sampleReachable(count, [...near]);
  }

  /** Returns up to `count` random members that can probe the target indirectly. */
  helpers(count: number, target: MemberId): readonly MemberId[] {
    const candidates = this.neighbourhood.helpersFor(target);
    return candidates === null ? this.pick(count, target) : this.#sampleReachable(count, candidates);
  }

  /** Returns a random dead member among those that this agent keeps links to, or null. */
  randomDead(): MemberId | null {
    const { links } = this.neighbourhood;
    if (links === null) return this.#dead.sample(1, null)[0] ?? null;
    const dead = this.#dead.items.filter((peer) => links.has(peer));
    return dead[Math.floor(this.#random() * dead.length)] ?? null;
  }

  /** Randomly decides whether to probe a suspect, so that on average `expected` of its neighbors do. */
  shouldVerify(suspect: MemberId, expected: number): boolean {
    const { near } = this.neighbourhood;
    if (near?.has(suspect) === false) return false;
    return this.#random() * (near?.size ?? this.liveCount()) < expected;
  }

  #sampleReachable(count: number, from: readonly MemberId[]): readonly MemberId[] {
    const candidates = from.filter((peer) => this.#reachable.has(peer));
    return randomSample(count, candidates, this.#random);
  }

  #mark(peer: MemberId, entry: MemberEntry | null): void {
    const live = entry !== null && isLive(entry.status);
    if (this.#live.mark(peer, live)) this.#neighbourhood = null;
    this.#reachable.mark(peer, live && !entry.lost);
    this.#dead.mark(peer, entry?.status === "dead");
    const suspicion = entry?.suspicion ?? null;
    if (suspicion === null) this.#suspects.delete(peer);
    else this.#suspects.set(peer, suspicion);
  }
}

export function toGossipUpdate(
  peer: MemberId,
  { status, incarnation, suspicion }: Pick<MemberEntry, "status" | "incarnation" | "suspicion">,
): GossipUpdate {
  if (status !== "suspect") return { peer, status, incarnation };
  return { peer, status, incarnation, by: suspicion?.accuser ?? peer };
}
