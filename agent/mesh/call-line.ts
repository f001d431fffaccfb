import type { Clock } from "#agent/ports/clock.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/order.ts";

/**
 * Maximum concurrent outbound handshakes. Each costs both sides milliseconds of CPU, so when all agents dial at once
 * after a power outage, more would only delay each other.
 */
const CALLS_MAX = 4;
/** How long a dial holds its queue slot while the TCP connection is not yet established. */
const UNANSWERED_MS = 250;

/**
 * Returns whether this peer dials first; the other dials only after a delay. Both sides agree on the result, and each
 * agent dials first in about half of its pairs, which spreads the work.
 */
export function callsFirst(self: MemberId, other: MemberId): boolean {
  const [a = 0, b = 0] = [self, other].map((id) => id.codePointAt(id.length - 1));
  return byText(self, other) < 0 === ((a + b) % 2 === 0);
}

/** Limits concurrent dials to members. Each member is queued at most once. */
export class CallLine {
  readonly #clock: Clock;
  #free = CALLS_MAX;
  readonly #first: (() => void)[] = [];
  readonly #second: (() => void)[] = [];

  constructor(deps: { readonly clock: Clock }) {
    this.#clock = deps.clock;
  }

  /** Waits for a dial slot. Peers that this side dials first have priority, as the others may connect meanwhile. */
  async enter(isFirst: boolean): Promise<Turn> {
    if (this.#free > 0) this.#free -= 1;
    else await new Promise<void>((resolve) => (isFirst ? this.#first : this.#second).push(resolve));
    return new Turn(this.#clock, () => this.#next());
  }

  #next(): void {
    const next = this.#first.shift() ?? this.#second.shift();
    if (next === undefined) this.#free += 1;
    else next();
  }
}

export class Turn implements Disposable {
  readonly #clock: Clock;
  #leave: (() => void) | null;
  readonly #unanswered: NodeJS.Timeout;
  #answeredMs: number | null = null;

  constructor(clock: Clock, leave: () => void) {
    this.#clock = clock;
    this.#leave = leave;
    this.#unanswered = setTimeout(() => this.#end(), UNANSWERED_MS);
    this.#unanswered.unref();
  }

  /** Records that TCP has connected and the handshake is starting. */
  answered(): void {
    clearTimeout(this.#unanswered);
    this.#answeredMs ??= this.#clock.monotonicMs();
  }

  /** Time since TCP connected, or 0 if it has not. */
  get busyMs(): number {
    return this.#answeredMs === null ? 0 : this.#clock.monotonicMs() - this.#answeredMs;
  }

  [Symbol.dispose](): void {
    clearTimeout(this.#unanswered);
    this.#end();
  }

  #end(): void {
    const leave = this.#leave;
    this.#leave = null;
    leave?.();
  }
}
