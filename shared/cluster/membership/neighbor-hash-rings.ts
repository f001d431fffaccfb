import type { MemberId } from "#shared/lib/ids.ts";

import { hash32, mix32 } from "./table-bucket-hashes.ts";

// Above 16 members, an agent links only to its ring neighbors and the voters. Each side decides independently, so
// differing views are harmless. Other links are opened when needed and closed after 30 s idle. A host that reaches none
// of its peers for 30 s tries others, doubling their number every 10 s: if hundreds of starting hosts each dialed all
// members, no link would come up for minutes.

/**
 * Number of hash rings, each with its own deterministic member order. Adjacent members are neighbors, at most ten each.
 * The graph stays connected when a third of the members fail, and gossip crosses it in a few hops (Suresh et al.,
 * "Stable and Consistent Membership at Scale with Rapid", USENIX ATC 2018, section 4.1).
 */
export const RINGS = 5;

/** Positions of members on the hash rings. */
export class Rings {
  readonly #positions = new Map<MemberId, readonly number[]>();

  /** Returns the peer's successors, then predecessors, one per ring. May repeat; empty if it is alone. */
  neighborsOf(peer: MemberId, among: Iterable<MemberId>): readonly MemberId[] {
    const own = this.#positionsOf(peer);
    const nearest: MemberId[] = [];
    const distances = Array.from({ length: 2 * RINGS }, () => Infinity);
    const consider = (other: MemberId, at: number, distance: number): void => {
      if (distance >= (distances[at] ?? 0)) return;
      distances[at] = distance;
      nearest[at] = other;
    };
    for (const other of among) {
      if (other === peer) continue;
      const positions = this.#positionsOf(other);
      for (let ring = 0; ring < RINGS; ring += 1) {
        const ahead = ((positions[ring] ?? 0) - (own[ring] ?? 0)) >>> 0;
        consider(other, ring, ahead);
        consider(other, RINGS + ring, -ahead >>> 0);
      }
    }
    return nearest;
  }

  forget(peer: MemberId): void {
    this.#positions.delete(peer);
  }

  #positionsOf(peer: MemberId): readonly number[] {
    let positions = this.#positions.get(peer);
    if (positions === undefined) {
      const hash = hash32(peer);
      positions = Array.from({ length: RINGS }, (_, ring) => mix32(hash ^ Math.imul(ring + 1, 0x9e3779b9)));
      this.#positions.set(peer, positions);
    }
    return positions;
  }
}
