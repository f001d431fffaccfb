import type { MemberId } from "#shared/lib/ids.ts";

import { BucketHashes, bucketOf } from "./bucket-hashes.ts";
import { drawSome, DrawSet } from "./draw-set.ts";
import type { Status } from "./merge.ts";
import type { Rumour } from "./messages.ts";
import { Neighbourhood } from "./neighbourhood.ts";
import { Rings } from "./rings.ts";
import { Suspicion } from "./suspicion.ts";

/** What this agent holds of one other member. */
export interface Held {
  readonly status: Status;
  /** 0: nobody has heard of it yet. */
  readonly incarnation: number;
  /** When there was last proof of life, direct or by rumour; null if never. */
  readonly heardMs: number | null;
  /** When the member last answered a probe; null if never. Its own probes do not count: only a round trip measures its clock. */
  readonly probedMs: number | null;
  /** Of a suspect only. */
  readonly suspicion: Suspicion | null;
  /** Its connection to this agent is known to be gone. */
  readonly lost: boolean;
}

type Entry = { -readonly [K in keyof Held]: Held[K] };

/** Whether a member takes part, as far as is known. */
export function isLive(status: Status): boolean {
  return status === "alive" || status === "suspect";
}

/**
 * The other members of the cluster, and who of them is next. What is done per message or tick costs the same however many
 * members there are.
 */
export class MemberTable {
  readonly #self: MemberId;
  readonly #random: () => number;
  readonly #members = new Map<MemberId, Entry>();
  readonly #hashes = new BucketHashes();
  readonly #live: DrawSet;
  /** Live, and messages can be expected to get there. */
  readonly #able: DrawSet;
  readonly #dead: DrawSet;
  readonly #suspects = new Map<MemberId, Suspicion>();
  readonly #rings = new Rings();
  #voters: ReadonlySet<MemberId> = new Set();
  /** Null: to be made anew. */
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

  /** Fingerprints of what is held of everybody that was heard of, this agent included. */
  get hashes(): Pick<BucketHashes, "whole" | "buckets" | "differing"> {
    return this.#hashes;
  }

  /** What this agent says of itself, for the fingerprints. */
  putSelf(status: Status, incarnation: number): void {
    this.#hashes.set(this.#self, `${status} ${incarnation}`);
  }

  /** Takes news of a member of the table. */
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

  /** A probe has come from it, or its answer to one. */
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

  /** Exactly these belong to the cluster now; returns those that do no more. A new one counts as alive until it is silent. */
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

  /** What is held of the other members in these parts of the table, as it is told. */
  rumoursIn(buckets: readonly number[]): Rumour[] {
    const wanted = new Set(buckets);
    const out: Rumour[] = [];
    for (const [peer, held] of this.#members) {
      if (held.incarnation > 0 && wanted.has(bucketOf(peer))) out.push(rumourOf(peer, held));
    }
    return out;
  }

  /** Members that take part now, this agent included. */
  liveCount(): number {
    return this.#live.size + 1;
  }

  /** With whom this agent deals of itself. The same object until that may have changed. */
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

  /** Up to `count` members at random that take part and to whom messages can be expected to get. */
  pick(count: number, except: MemberId | null): readonly MemberId[] {
    return this.#able.draw(count, except);
  }

  /** Up to `count` members at random to be told of news: those that this agent deals with, and to whom messages can be expected to get. */
  listeners(count: number): readonly MemberId[] {
    const { near } = this.neighbourhood;
    return near === null ? this.pick(count, null) : this.#draw(count, [...near]);
  }

  /** Up to `count` members at random that can ask that one in this agent's place. */
  helpers(count: number, target: MemberId): readonly MemberId[] {
    const able = this.neighbourhood.helpersFor(target);
    return able === null ? this.pick(count, target) : this.#draw(count, able);
  }

  /** One of the dead at random, to whom there may be a link; null when there are none. */
  oneDead(): MemberId | null {
    const { links } = this.neighbourhood;
    if (links === null) return this.#dead.draw(1, null)[0] ?? null;
    const dead = this.#dead.items.filter((peer) => links.has(peer));
    return dead[Math.floor(this.#random() * dead.length)] ?? null;
  }

  /** Whether a chance comes true that this many of all who may try a suspect themselves are meant to have. */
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

/** What is held of a member, as it is told. */
export function rumourOf(
  peer: MemberId,
  { status, incarnation, suspicion }: Pick<Held, "status" | "incarnation" | "suspicion">,
): Rumour {
  if (status !== "suspect") return { peer, status, incarnation };
  return { peer, status, incarnation, by: suspicion?.accuser ?? peer };
}
