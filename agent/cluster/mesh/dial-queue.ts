import type { Clock } from "#agent/ports/clock.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";

/**
 * Maximum concurrent outbound handshakes. Each costs both sides milliseconds of CPU, so when all agents dial at once
 * after a power outage, more would only delay each other.
 */
const CONCURRENT_DIALS_MAX = 4;
/** How long a dial holds its queue slot while the TCP connection is not yet established. */
const CONNECT_GRACE_MS = 250;

/**
 * Returns whether this peer dials first; the other dials only after a delay. Both sides agree on the result, and each
 * agent dials first in about half of its pairs, which spreads the work.
 */
export function dialsFirst(self: MemberId, other: MemberId): boolean {
  const [a = 0, b = 0] = [self, other].map((id) => id.codePointAt(id.length - 1));
  return byText(self, other) < 0 === ((a + b) % 2 === 0);
}

/** Limits concurrent dials to members. Each member is queued at most once. */
export class DialQueue {
  readonly #clock: Clock;
  #free = CONCURRENT_DIALS_MAX;
  readonly #first: (() => void)[] = [];
  readonly #second: (() => void)[] = [];

  constructor(deps: { readonly clock: Clock }) {
    this.#clock = deps.clock;
  }

  /** Waits for a dial slot. Peers that this side dials first have priority, as the others may connect meanwhile. */
  async acquire(isFirst: boolean): Promise<DialSlot> {
    if (this.#free > 0) this.#free -= 1;
    else await new Promise<void>((resolve) => (isFirst ? this.#first : this.#second).push(resolve));
    return new DialSlot(this.#clock, () => this.#next());
  }

  #next(): void {
    const next = this.#first.shift() ?? this.#second.shift();
    if (next === undefined) this.#free += 1;
    else next();
  }
}

export class DialSlot implements Disposable {
  readonly #clock: Clock;
  #release: (() => void) | null;
  readonly #connectTimer: NodeJS.Timeout;
  #connectedMs: number | null = null;

  constructor(clock: Clock, release: () => void) {
    this.#clock = clock;
    this.#release = release;
    this.#connectTimer = setTimeout(() => this.#end(), CONNECT_GRACE_MS).unref();
  }

  markConnected(): void {
    clearTimeout(this.#connectTimer);
    this.#connectedMs ??= this.#clock.monotonicMs();
  }

  /** Time since this dial established its TCP connection, or 0 if it has not. */
  get busyMs(): number {
    return this.#connectedMs === null ? 0 : this.#clock.monotonicMs() - this.#connectedMs;
  }

  [Symbol.dispose](): void {
    clearTimeout(this.#connectTimer);
    this.#end();
  }

  #end(): void {
    const release = this.#release;
    this.#release = null;
    release?.();
  }
}
