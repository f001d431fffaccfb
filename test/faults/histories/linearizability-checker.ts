/**
 * Searches for a sequential order of operations that explains every response and respects real time (Herlihy and Wing,
 * "Linearizability", 1990). Uses Wing and Gong's algorithm with Lowe's improvements ("Testing for linearizability",
 * 2017): an operation is linearized only when a response requires it (just in time), and no configuration is visited
 * twice.
 */

/** One call as observed by its client. All times are milliseconds on the same clock. */
export interface Operation<Input, Output> {
  /** Names the client and the agent in failure messages. */
  readonly who: string;
  readonly input: Input;
  readonly invokedMs: number;
  /**
   * Null if the outcome is unknown: the operation may take effect at any later time, or never. Operations that
   * definitely had no effect are omitted from the history.
   */
  readonly completed: { readonly atMs: number; readonly output: Output } | null;
}

/** Sequential specification of the service under test. States are immutable and never null. */
export interface Model<State, Input, Output> {
  readonly init: State;
  /**
   * Returns the state after the operation, or null if the output is impossible in this state. `output` is undefined if
   * the outcome is unknown.
   */
  step(state: State, input: Input, output: Output | undefined): NonNullable<State> | null;
  /** Returns whether an operation with this output leaves every state unchanged. */
  isRead(input: Input, output: Output): boolean;
  /** Returns a key that uniquely identifies the state. */
  key(state: State): string;
  /** Returns a key shared by operations that have the same effect in every state. Defaults to the input. */
  effect?(input: Input): string;
  /** Formats the operation for failure messages. */
  describe(input: Input, output: Output | undefined): string;
}

/** Why a history is not linearizable. */
export interface Counterexample<State, Input, Output> {
  /** The longest valid order found. It covers every operation that completed before `stuck`. */
  readonly prefix: readonly Operation<Input, Output>[];
  /** The model's state after the operations in `prefix`. */
  readonly state: State;
  /** The operation whose response no order can explain. */
  readonly stuck: Operation<Input, Output>;
  /** Operations that were in flight when `stuck` completed and are not in `prefix`. */
  readonly concurrent: readonly Operation<Input, Output>[];
}

type Verdict<State, Input, Output> =
  | { readonly kind: "linearizable"; readonly order: readonly Operation<Input, Output>[] }
  | { readonly kind: "not_linearizable"; readonly counterexample: Counterexample<State, Input, Output> }
  /** The search exceeded its budget. Tests must not treat this inconclusive result as a pass. */
  | { readonly kind: "undecided"; readonly configurations: number };

/** Configurations visited before the search gives up. A valid history needs a few per operation. */
const CONFIGURATIONS_MAX = 300_000;

/** Searches for a linearization. The cost is near linear if one exists, and otherwise bounded by the budget. */
export function linearize<State, Input, Output>(
  model: Model<State, Input, Output>,
  operations: readonly Operation<Input, Output>[],
  options: { readonly configurationsMax?: number } = {},
): Verdict<State, Input, Output> {
  return new Search(model, operations, options.configurationsMax ?? CONFIGURATIONS_MAX).run();
}

/**
 * Groups operations by the object they access. A history is linearizable if each object's history is (Herlihy and Wing,
 * theorem 1), and many short searches cost far less than a long one (Horn and Kroening, "Faster linearizability
 * checking via P-compositionality", 2015).
 */
export function partition<Input, Output>(
  operations: readonly Operation<Input, Output>[],
  object: (input: Input) => string,
): Map<string, Operation<Input, Output>[]> {
  return Map.groupBy(operations, ({ input }) => object(input));
}

/** An operation with the bookkeeping for the linearization search. */
interface Item<Input, Output> {
  readonly operation: Operation<Input, Output>;
  /**
   * The operation's bit in the `known` or `unknown` mask. A bit is reused after its operation returns, so operations
   * with an unknown outcome keep theirs.
   */
  readonly bit: bigint;
  readonly unknown: boolean;
  /** Operations with an unknown outcome and the same effect are interchangeable. */
  readonly effect: string;
}

/** A response that the search must explain, with the operations in flight when it arrived. */
interface Return<Input, Output> {
  readonly item: Item<Input, Output>;
  readonly pending: readonly Item<Input, Output>[];
}

/** A node of the search tree: a partial linearization and the resulting model state. */
interface Configuration<State, Input, Output> {
  /** Number of responses that the partial linearization explains. */
  readonly at: number;
  readonly state: State;
  /** Id of the state's key. */
  readonly stateId: number;
  /** Bit mask of operations that are already linearized but return later in the history. */
  readonly known: bigint;
  /** Bit mask of linearized operations whose outcome is unknown. */
  readonly unknown: bigint;
  readonly placed: Item<Input, Output> | null;
  readonly parent: Configuration<State, Input, Output> | null;
}

class Search<State, Input, Output> {
  readonly #model: Model<State, Input, Output>;
  readonly #returns: readonly Return<Input, Output>[];
  readonly #configurationsMax: number;
  readonly #stateIds = new Map<string, number>();
  /** Caches state ids by object identity. Most steps leave the state unchanged, and keys are slow to compute. */
  readonly #objectIds = new WeakMap<object, number>();
  /** Visited configurations, each with the masks of unknown-outcome operations it used. See `#isNew`. */
  readonly #seen = new Map<string, bigint[]>();

  constructor(
    model: Model<State, Input, Output>,
    operations: readonly Operation<Input, Output>[],
    configurationsMax: number,
  ) {
    this.#model = model;
    this.#returns = returnsOf(operations, (input) => model.effect?.(input) ?? JSON.stringify(input));
    this.#configurationsMax = configurationsMax;
  }

  run(): Verdict<State, Input, Output> {
    const { init } = this.#model;
    const start: Configuration<State, Input, Output> = {
      at: 0,
      state: init,
      stateId: this.#stateId(init),
      known: 0n,
      unknown: 0n,
      placed: null,
      parent: null,
    };
    let furthest = start;
    let configurations = 0;
    const stack = [start];
    for (let popped = stack.pop(); popped !== undefined; popped = stack.pop()) {
      const current = this.#withReads(popped);
      if (current.at === this.#returns.length) return { kind: "linearizable", order: orderOf(current) };
      if (!this.#isNew(current)) continue;
      configurations += 1;
      if (configurations > this.#configurationsMax) return { kind: "undecided", configurations };
      if (current.at > furthest.at) furthest = current;
      stack.push(...this.#next(current));
    }
    return { kind: "not_linearizable", counterexample: this.#counterexample(furthest) };
  }

  /**
   * Greedily linearizes every pending read that matches the current state, since delaying it never helps. Otherwise
   * every subset of the pending reads would be a separate configuration.
   */
  #withReads(from: Configuration<State, Input, Output>): Configuration<State, Input, Output> {
    let current = from;
    for (let at = -1; at !== current.at && current.at < this.#returns.length;) {
      at = current.at;
      const { pending } = this.#returns[at] as Return<Input, Output>;
      for (const item of pending) {
        const { input, completed } = item.operation;
        if (completed === null || (item.bit & current.known) !== 0n) continue;
        if (!this.#model.isRead(input, completed.output)) continue;
        if (this.#model.step(current.state, input, completed.output) === null) continue;
        current = { ...current, known: current.known | item.bit, placed: item, parent: current };
      }
      current = this.#advance(current, true);
    }
    return current;
  }

  /**
   * Returns the successor configurations. The one for the operation that returns next is last, so it is popped first.
   */
  #next(current: Configuration<State, Input, Output>): Configuration<State, Input, Output>[] {
    const { item: due, pending } = this.#returns[current.at] as Return<Input, Output>;
    const out: Configuration<State, Input, Output>[] = [];
    const tried = new Set<string>();
    for (const item of pending) {
      if ((item.bit & (item.unknown ? current.unknown : current.known)) !== 0n) continue;
      if (item.unknown) {
        // Of operations with the same effect, try only the earliest: it can replace any of the others.
        if (tried.has(item.effect)) continue;
        tried.add(item.effect);
      }
      const { input, completed } = item.operation;
      const state = this.#model.step(current.state, input, completed?.output);
      if (state === null) continue;
      const stateId = this.#stateId(state);
      // Skip an operation with an unknown outcome that changes nothing: it cannot explain any response.
      if (item.unknown && stateId === current.stateId) continue;
      const moved = { ...current, state, stateId, placed: item, parent: current };
      if (item.unknown) out.push({ ...moved, unknown: current.unknown | item.bit });
      else out.push(this.#advance({ ...moved, known: current.known | item.bit }, item === due));
    }
    return out;
  }

  /** Advances past the responses whose operations are already linearized. */
  #advance(
    current: Configuration<State, Input, Output>,
    explains: boolean,
  ): Configuration<State, Input, Output> {
    if (!explains) return current;
    let { at, known } = current;
    for (; at < this.#returns.length; at += 1) {
      const { bit } = (this.#returns[at] as Return<Input, Output>).item;
      if ((known & bit) === 0n) break;
      known &= ~bit;
    }
    return { ...current, at, known };
  }

  /**
   * Returns false if an equivalent configuration was visited that used a subset of this one's unknown-outcome
   * operations. Such operations can always be omitted, so this configuration can reach nothing new.
   */
  #isNew({ at, stateId, known, unknown }: Configuration<State, Input, Output>): boolean {
    const key = `${at} ${stateId} ${known}`;
    const used = this.#seen.get(key);
    if (used === undefined) {
      this.#seen.set(key, [unknown]);
      return true;
    }
    if (used.some((fewer) => (fewer & unknown) === fewer)) return false;
    used.push(unknown);
    return true;
  }

  #stateId(state: State): number {
    const known = typeof state === "object" && state !== null ? this.#objectIds.get(state) : undefined;
    if (known !== undefined) return known;
    const key = this.#model.key(state);
    const id = this.#stateIds.get(key) ?? this.#stateIds.size;
    this.#stateIds.set(key, id);
    if (typeof state === "object" && state !== null) this.#objectIds.set(state, id);
    return id;
  }

  #counterexample(furthest: Configuration<State, Input, Output>): Counterexample<State, Input, Output> {
    const { item: stuck, pending } = this.#returns[furthest.at] as Return<Input, Output>;
    const concurrent = pending.filter(
      (item) => item !== stuck && (item.bit & (item.unknown ? furthest.unknown : furthest.known)) === 0n,
    );
    return {
      prefix: orderOf(furthest),
      state: furthest.state,
      stuck: stuck.operation,
      concurrent: concurrent.map(({ operation }) => operation),
    };
  }
}

/**
 * Returns all responses in time order. On a tie, invocations precede responses, because the operations may have
 * overlapped.
 */
function returnsOf<Input, Output>(
  operations: readonly Operation<Input, Output>[],
  effectOf: (input: Input) => string,
): readonly Return<Input, Output>[] {
  const calls = operations.toSorted((a, b) => a.invokedMs - b.invokedMs);
  const responses = calls
    .filter(({ completed }) => completed !== null)
    .toSorted((a, b) => (a.completed?.atMs ?? 0) - (b.completed?.atMs ?? 0));
  const items = new Map<Operation<Input, Output>, Item<Input, Output>>();
  const unknown: Item<Input, Output>[] = [];
  const known = new Set<Item<Input, Output>>();
  const free: bigint[] = [];
  let bits = 0n;
  let called = 0;
  return responses.map((response): Return<Input, Output> => {
    const atMs = response.completed?.atMs ?? 0;
    for (; (calls[called]?.invokedMs ?? Infinity) <= atMs; called += 1) {
      const operation = calls[called] as Operation<Input, Output>;
      const effect = effectOf(operation.input);
      if (operation.completed === null) {
        unknown.push({ operation, bit: 1n << BigInt(unknown.length), unknown: true, effect });
        continue;
      }
      const bit = free.pop() ?? 1n << bits;
      if (bit === 1n << bits) bits += 1n;
      const item = { operation, bit, unknown: false, effect };
      items.set(operation, item);
      known.add(item);
    }
    const item = items.get(response) as Item<Input, Output>;
    known.delete(item);
    free.push(item.bit);
    // `#next` relies on this order to try the returning operation first and unknown outcomes last.
    return { item, pending: [...unknown, ...known, item] };
  });
}

function orderOf<State, Input, Output>(
  last: Configuration<State, Input, Output>,
): Operation<Input, Output>[] {
  const out: Operation<Input, Output>[] = [];
  for (let current: typeof last | null = last; current !== null; current = current.parent) {
    if (current.placed !== null) out.push(current.placed.operation);
  }
  return out.toReversed();
}
