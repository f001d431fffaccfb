import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";

import type { Rings } from "./neighbor-hash-rings.ts";

/** Clusters up to this size use a full mesh, which needs barely more links than neighbors plus voters. */
export const FULL_MESH_MEMBERS_MAX = 16;

/** The locally known cluster members, including this agent. */
export interface ClusterMembers {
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
  readonly #cluster: ClusterMembers;
  readonly #rings: Rings;
  readonly #isSmall: boolean;
  readonly #probeOrder: readonly MemberId[];
  /** Other voters, which a voter probes to measure their clocks. Empty on non-voters. */
  readonly #otherVoters: readonly MemberId[];
  /** Peers that this agent probes and gossips with; null means all. */
  readonly near: ReadonlySet<MemberId> | null;
  /** Peers to which this agent keeps a link; null means all. */
  readonly links: ReadonlySet<MemberId> | null;

  constructor(self: MemberId, cluster: ClusterMembers, rings: Rings) {
    this.#self = self;
    this.#cluster = cluster;
    this.#rings = rings;
    this.#isSmall = cluster.members.length <= FULL_MESH_MEMBERS_MAX;
    const votes = cluster.voters.has(self);
    if (this.#isSmall) {
      this.#probeOrder = probeOrderOf(self, cluster.live);
      this.#otherVoters = [];
      this.near = null;
      this.links = null;
      return;
    }
    this.#probeOrder = rings.neighborsOf(self, cluster.live);
    this.#otherVoters = votes ? cluster.live.filter((peer) => peer !== self && cluster.voters.has(peer)) : [];
    this.near = new Set(this.#probeOrder);
    // Also keep dialing the peers that would be neighbors if all members were alive.
    this.links = votes
      ? null
      : new Set([...this.near, ...rings.neighborsOf(self, cluster.members), ...cluster.voters]);
  }

  /**
   * Returns the probe target for this period. Agents with the same period and member list together probe each member
   * exactly once; random targets would leave 1% unprobed for 4.6 s. If their views differ, the result is as good as
   * random.
   */
  targetIn(turn: number): MemberId | null {
    const { length } = this.#probeOrder;
    if (length === 0) return null;
    if (this.#isSmall) return this.#probeOrder[turn % length] ?? null;
    const slot = turn % (length + 1);
    const otherVoters = this.#otherVoters;
    if (slot < length) return this.#probeOrder[slot] ?? null;
    return otherVoters[Math.floor(turn / (length + 1)) % otherVoters.length] ?? this.#probeOrder[0] ?? null;
  }

  /** Indirect probe candidates: members linked to both this agent and the target. Null means any member. */
  helpersFor(target: MemberId): readonly MemberId[] | null {
    const { near } = this;
    if (near === null) return null;
    const { live, voters } = this.#cluster;
    const itsNeighbours = this.#rings.neighborsOf(target, live);
    const both = itsNeighbours.filter((peer) => voters.has(this.#self) || near.has(peer));
    return [...new Set([...both, ...voters])].filter((peer) => peer !== target && peer !== this.#self);
  }
}

/** Round-robin probe order (SWIM, section 4.3): the same on all agents, but starting after this one. */
function probeOrderOf(self: MemberId, live: readonly MemberId[]): readonly MemberId[] {
  const ring = live.toSorted(byText);
  const position = ring.indexOf(self);
  return [...ring.slice(position + 1), ...ring.slice(0, position)];
}
