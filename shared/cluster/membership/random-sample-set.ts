import type { MemberId } from "#shared/lib/ids.ts";

/** Returns up to `count` distinct random items from a short, temporary list. `random` returns numbers in [0, 1). */
export function randomSample(
  count: number,
  from: readonly MemberId[],
  random: () => number,
): readonly MemberId[] {
  const left = [...from];
  const sampled: MemberId[] = [];
  while (sampled.length < count && left.length > 0) {
    sampled.push(...left.splice(Math.floor(random() * left.length), 1));
  }
  return sampled;
}

/** A set of members that supports random sampling at a cost independent of its size. */
export class SampleSet {
  readonly #random: () => number;
  readonly #items: MemberId[] = [];
  readonly #positions = new Map<MemberId, number>();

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
    return this.#positions.has(peer);
  }

  /** Adds or removes a peer. Returns whether the set changed. */
  mark(peer: MemberId, isIn: boolean): boolean {
    const position = this.#positions.get(peer);
    if ((position !== undefined) === isIn) return false;
    if (position === undefined) {
      this.#positions.set(peer, this.#items.push(peer) - 1);
      return true;
    }
    this.#swap(position, this.#items.length - 1);
    this.#items.pop();
    this.#positions.delete(peer);
    return true;
  }

  sample(count: number, except: MemberId | null): readonly MemberId[] {
    const sampled: MemberId[] = [];
    for (let i = 0; i < this.#items.length && sampled.length < count; i += 1) {
      this.#swap(i, i + Math.floor(this.#random() * (this.#items.length - i)));
      const peer = this.#items[i] as MemberId;
      if (peer !== except) sampled.push(peer);
    }
    return sampled;
  }

  #swap(i: number, j: number): void {
    const [a, b] = [this.#items[i] as MemberId, this.#items[j] as MemberId];
    this.#items[i] = b;
    this.#items[j] = a;
    this.#positions.set(b, i);
    this.#positions.set(a, j);
  }
}
