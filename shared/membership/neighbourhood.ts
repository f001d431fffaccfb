import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/order.ts";

import type { Rings } from "./rings.ts";

/** Clusters up to this size use a full mesh, which needs barely more links than neighbors plus voters. */
export const ALL_MAX = 16;

/** The locally known cluster members, including this agent. */
export interface Cast {
  readonly members: readonly MemberId[];
  /** Members that are alive or suspect. */
  readonly live: readonly MemberId[];
  readonly voters: ReadonlySet<MemberId>;
}

/**
 * The peers that this agent probes and links to. In a large cluster these are a fixed number of neighbors, so its load
 * does not grow with the cluster, plus the voters, which link to all members.
 */
export class Neighbourhood {
  readonly #self: MemberId;
  readonly #cast: Cast;
  readonly #rings: Rings;
  readonly #isSmall: boolean;
  readonly #round: readonly MemberId[];
  /** Other voters, which a voter probes to measure their clocks. Empty on non-voters. */
  readonly #colleagues: readonly MemberId[];
  /** Peers that this agent probes and gossips with; null means all. */
  readonly near: ReadonlySet<MemberId> | null;
  /** Peers to which this agent keeps a link; null means all. */
  readonly links: ReadonlySet<MemberId> | null;

  constructor(self: MemberId, cast: Cast, rings: Rings) {
    this.#self = self;
    this.#cast = cast;
    this.#rings = rings;
    this.#isSmall = cast.members.length <= ALL_MAX;
    const votes = cast.voters.has(self);
    if (this.#isSmall) {
      this.#round = roundOf(self, cast.live);
      this.#colleagues = [];
      this.near = null;
      this.links = null;
      return;
    }
    this.#round = rings.around(self, cast.live);
    this.#colleagues = votes ? cast.live.filter((peer) => peer !== self && cast.voters.has(peer)) : [];
    this.near = new Set(this.#round);
    // Also keep dialing the peers that would be neighbors if all members were alive.
    this.links = votes ? null : new Set([...this.near, ...rings.around(self, cast.members), ...cast.voters]);
  }

  /**
   * Returns the probe target for this period. Agents with the same period and member list together probe each member
   * exactly once; random targets would leave 1% unprobed for 4.6 s. If their views differ, the result is as good as
   * random.
   */
  targetIn(turn: number): MemberId | null {
    const { length } = this.#round;
    if (length === 0) return null;
    if (this.#isSmall) return this.#round[turn % length] ?? null;
    const slot = turn % (length + 1);
    const colleagues = this.#colleagues;
    if (slot < length) return this.#round[slot] ?? null;
    return colleagues[Math.floor(turn / (length + 1)) % colleagues.length] ?? this.#round[0] ?? null;
  }

  /**
   * Returns the candidates for an indirect probe: members linked to both this agent and the target. Null means any
   * member.
   */
  helpersFor(target: MemberId): readonly MemberId[] | null {
    const { near } = this;
    if (near === null) return null;
    const { live, voters } = this.#cast;
    const itsNeighbours = this.#rings.around(target, live);
    const both = itsNeighbours.filter((peer) => voters.has(this.#self) || near.has(peer));
    return [...new Set([...both, ...voters])].filter((peer) => peer !== target && peer !== this.#self);
  }
}

/**
 * Returns the other members in a globally agreed order, starting after this agent (round-robin probing, SWIM section
 * 4.3).
 */
function roundOf(self: MemberId, live: readonly MemberId[]): readonly MemberId[] {
  const ring = live.toSorted(byText);
  const place = ring.indexOf(self);
  return [...ring.slice(place + 1), ...ring.slice(0, place)];
}
