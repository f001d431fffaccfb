/** Reentrant lock on instance placement, so that two controllers do not allocate the same capacity. */
export class Placing {
  #by: object | null = null;
  #changes = 0;

  /** Returns whether no other owner holds the lock. */
  isFree(by: object): boolean {
    return this.#by === null || this.#by === by;
  }

  /** Call only if `isFree` is true. Each call needs a matching `release`. */
  begin(by: object): void {
    this.#by = by;
    this.#changes += 1;
  }

  end(): void {
    this.#changes -= 1;
    if (this.#changes === 0) this.#by = null;
  }
}
