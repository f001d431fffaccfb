/** Reentrant lock on instance placement, so that two controllers do not allocate the same capacity. */
export class PlacementLock {
  #owner: object | null = null;
  #holdCount = 0;

  isFree(owner: object): boolean {
    return this.#owner === null || this.#owner === owner;
  }

  /** Takes the instance placement lock. Call only if `isFree` is true; each call needs a matching `release`. */
  acquire(owner: object): void {
    this.#owner = owner;
    this.#holdCount += 1;
  }

  release(): void {
    this.#holdCount -= 1;
    if (this.#holdCount === 0) this.#owner = null;
  }
}
