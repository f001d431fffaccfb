import type { MemberId } from "#shared/lib/ids.ts";

import { hash32, mix32 } from "./bucket-hashes.ts";

// Beyond 16 members an agent keeps links to its neighbours here, and to the voters. Each side decides for itself, so views that differ do
// no harm. Whoever needs another host for a moment calls it, and lets go after half a minute. A host that reaches none of those it ought to
// for 30 s tries others, twice as many every 10 s: if hundreds that start at once all called everybody, no link would come up for minutes.

/**
 * Rings through the list of members, each in an order of its own that all agents know. Whoever stands beside a member on one of them is its
 * neighbour: at most ten, among any number. Such a graph stays in one piece when a third of its members are gone at once, and news crosses it
 * in a few steps (Suresh et al., "Stable and Consistent Membership at Scale with Rapid", USENIX ATC 2018, section 4.1).
 */
export const RINGS = 5;

/** Where the members stand on the rings. */
export class Rings {
  readonly #places = new Map<MemberId, readonly number[]>();

  /** The next one on each ring, then the one before on each, among these; some may be there twice. None when there is nobody else. */
  around(peer: MemberId, among: Iterable<MemberId>): readonly MemberId[] {
    const own = this.#placesOf(peer);
    const nearest: MemberId[] = [];
    const distances = Array.from({ length: 2 * RINGS }, () => Infinity);
    const consider = (other: MemberId, at: number, distance: number): void => {
      if (distance >= (distances[at] ?? 0)) return;
      distances[at] = distance;
      nearest[at] = other;
    };
    for (const other of among) {
      if (other === peer) continue;
      const places = this.#placesOf(other);
      for (let ring = 0; ring < RINGS; ring += 1) {
        const ahead = ((places[ring] ?? 0) - (own[ring] ?? 0)) >>> 0;
        consider(other, ring, ahead);
        consider(other, RINGS + ring, -ahead >>> 0);
      }
    }
    return nearest;
  }

  forget(peer: MemberId): void {
    this.#places.delete(peer);
  }

  #placesOf(peer: MemberId): readonly number[] {
    let places = this.#places.get(peer);
    if (places === undefined) {
      const hash = hash32(peer);
      places = Array.from({ length: RINGS }, (_, ring) => mix32(hash ^ Math.imul(ring + 1, 0x9e3779b9)));
      this.#places.set(peer, places);
    }
    return places;
  }
}
