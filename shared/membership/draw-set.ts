import type { MemberId } from "#shared/lib/ids.ts";

/** Returns up to `count` distinct random items from a short, temporary list. `random` returns numbers in [0, 1). */
export function drawSome(
  count: number,
  from: readonly MemberId[],
  random: () => number,
): readonly MemberId[] {
  const left = [...from];
  const drawn: MemberId[] = [];
  while (drawn.length < count && left.length > 0) {
    drawn.push(...left.splice(Math.floor(random() * left.length), 1));
  }
  return drawn;
}

/** A set of members that supports random sampling at a cost independent of its size. */
export class DrawSet {
  readonly #random: () => number;
  readonly #items: MemberId[] = [];
  readonly #places = new Map<MemberId, number>();

  /** `random` gives numbers in [0, 1). */
  constructor(random: () => number) {
    this.#random = random;
  }

  get size(): number {
    return this.#items.length;
  }

  /** All members, in arbitrary order. */
  get items(): readonly MemberId[] {
    return this.#items;
  }

  has(peer: MemberId): boolean {
    return this.#places.has(peer);
  }

  /** Adds or removes a peer. Returns whether the set changed. */
  mark(peer: MemberId, isIn: boolean): boolean {
    const place = this.#places.get(peer);
    if ((place !== undefined) === isIn) return false;
    if (place === undefined) {
      this.#places.set(peer, this.#items.push(peer) - 1);
      return true;
    }
    this.#swap(place, this.#items.length - 1);
    this.#items.pop();
    this.#places.delete(peer);
    return true;
  }

  /** Returns up to `count` distinct random members, excluding `except`. */
  draw(count: number, except: MemberId | null): readonly MemberId[] {
    const drawn: MemberId[] = [];
    for (let i = 0; i < this.#items.length && drawn.length < count; i += 1) {
      this.#swap(i, i + Math.floor(this.#random() * (this.#items.length - i)));
      const peer = this.#items[i] as MemberId;
      if (peer !== except) drawn.push(peer);
    }
    return drawn;
  }

  #swap(i: number, j: number): void {
    const [a, b] = [this.#items[i] as MemberId, this.#items[j] as MemberId];
    this.#items[i] = b;
    this.#items[j] = a;
    this.#places.set(b, i);
    this.#places.set(a, j);
  }
}
