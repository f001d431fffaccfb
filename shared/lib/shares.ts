/**
 * Places for many callers. Each may have as many as it leaves free, so that one alone gets half of all, two get a third each, and
 * whoever has none still finds one (Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches, 1998).
 */
export class Shares {
  readonly #max: number;
  readonly #factor: number;
  /** Those who have places, and how many. */
  readonly #held = new Map<string, number>();
  #taken = 0;

  /** @param factor a caller may hold this many times what it leaves free */
  constructor(max: number, factor = 1) {
    this.#factor = factor;
    this.#max = max;
  }

  get taken(): number {
    return this.#taken;
  }

  /** Whether this caller may have another place now. */
  hasRoom(caller: string): boolean {
    return (this.#held.get(caller) ?? 0) < this.#factor * (this.#max - this.#taken);
  }

  /** Takes a place. Answers with what gives it back (once, however often it is called), or null when the caller may have no more. */
  take(caller: string): (() => void) | null {
    if (!this.hasRoom(caller)) return null;
    this.#add(caller, 1);
    let isHeld = true;
    return () => {
      if (isHeld) this.#add(caller, -1);
      isHeld = false;
    };
  }

  #add(caller: string, change: 1 | -1): void {
    const held = (this.#held.get(caller) ?? 0) + change;
    if (held === 0) this.#held.delete(caller);
    else this.#held.set(caller, held);
    this.#taken += change;
  }
}
