/**
 * Shares a fixed number of slots among callers. Each may hold as many as remain free, so one caller gets half, two get
 * a third each, and a new caller still gets one (Choudhury and Hahne, Dynamic queue length thresholds for shared-memory
 * packet switches, 1998).
 */
export class FairShareLimiter {
  readonly #max: number;
  readonly #factor: number;
  readonly #slotsByCaller = new Map<string, number>();
  #taken = 0;

  /** @param factor A caller may hold this many times the number of free slots. */
  constructor(max: number, factor = 1) {
    this.#factor = factor;
    this.#max = max;
  }

  get taken(): number {
    return this.#taken;
  }

  hasCapacity(caller: string): boolean {
    return (this.#slotsByCaller.get(caller) ?? 0) < this.#factor * (this.#max - this.#taken);
  }

  /** Takes a slot and returns an idempotent release function; null if the caller is at its limit. */
  take(caller: string): (() => void) | null {
    if (!this.hasCapacity(caller)) return null;
    this.#add(caller, 1);
    let isHeld = true;
    return () => {
      if (isHeld) this.#add(caller, -1);
      isHeld = false;
    };
  }

  #add(caller: string, change: 1 | -1): void {
    const held = (this.#slotsByCaller.get(caller) ?? 0) + change;
    if (held === 0) this.#slotsByCaller.delete(caller);
    else this.#slotsByCaller.set(caller, held);
    this.#taken += change;
  }
}
