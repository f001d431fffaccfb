import type { MemberId } from "#shared/lib/ids.ts";

import { randomSample } from "./random-sample-set.ts";

/** How long all preferred peers may be unreachable before other members are dialed. */
const ALONE_MS_MAX = 30_000;
/** Number of extra members that an isolated host dials at first; doubles at each step. */
const INITIAL_PEERS = 4;
/**
 * Delay before dialing more members: with no connection at all, and when connected to a peer that may be equally
 * isolated.
 */
const EXPAND_MS = 10_000;
const EXPAND_WHEN_CONNECTED_MS = 60_000;

/**
 * Picks extra members to dial when a host reaches none of its neighbors or voters, e.g. because its member list is
 * outdated. The set grows gradually to all members: if hundreds of starting hosts each dialed all at once, no link
 * would come up for minutes.
 */
export class FallbackPeerSearch {
  readonly #random: () => number;
  #sinceMs: number | null = null;
  #nextMs = 0;
  #others: readonly MemberId[] = [];
  #count = 0;
  #found: { readonly desired: ReadonlySet<MemberId>; readonly links: ReadonlySet<MemberId> } | null = null;

  constructor(random: () => number) {
    this.#random = random;
  }

  /** Returns the peers to keep links to: the desired set, plus extra members while none of those is reachable. */
  links(
    desired: ReadonlySet<MemberId>,
    {
      members,
      connected,
      nowMs,
    }: {
      readonly members: Iterable<MemberId>;
      readonly connected: ReadonlySet<MemberId>;
      readonly nowMs: number;
    },
  ): ReadonlySet<MemberId> {
    if (!connected.isDisjointFrom(desired)) {
      this.#sinceMs = null;
      this.#count = 0;
      this.#found = null;
      return desired;
    }
    this.#sinceMs ??= nowMs;
    if (nowMs - this.#sinceMs < ALONE_MS_MAX) return desired;
    if (this.#count === 0) {
      const all = [...members];
      this.#others = randomSample(all.length, all, this.#random);
    }
    if (this.#count === 0 || nowMs >= this.#nextMs) {
      this.#count = Math.max(INITIAL_PEERS, 2 * this.#count);
      this.#found = null;
      this.#nextMs = nowMs + (connected.size === 0 ? EXPAND_MS : EXPAND_WHEN_CONNECTED_MS);
    }
    if (this.#found?.desired !== desired) {
      this.#found = { desired, links: new Set([...desired, ...this.#others.slice(0, this.#count)]) };
    }
    return this.#found.links;
  }
}
