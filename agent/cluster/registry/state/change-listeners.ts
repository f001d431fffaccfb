import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Change } from "#shared/registry/state.ts";
import type { Topic } from "#shared/registry/tables.ts";

/** Listeners to changes of the registry. They stay registered when the agent leaves or joins a cluster, and an error in one affects no other. */
export class ChangeListeners {
  readonly #log: Log;
  readonly #onChange = new Set<(changes: readonly Change[]) => void>();
  readonly #onReset = new Set<(index: number) => void>();
  readonly #onVoters = new Set<(voters: readonly MemberId[]) => void>();

  constructor(deps: { readonly log: Log }) {
    this.#log = deps.log;
  }

  onChange(listener: (changes: readonly Change[]) => void): Disposable {
    return add(this.#onChange, listener);
  }

  watch(topics: readonly Topic[], listener: (changes: readonly Change[] | null) => void): Disposable {
    const watched = new Set(topics);
    const isWatched = ({ topic }: Change): boolean => watched.has(topic);
    const stack = new DisposableStack();
    stack.use(
      this.onChange((changes) => {
        if (changes.some(isWatched)) listener(changes.filter(isWatched));
      }),
    );
    stack.use(this.onReset(() => listener(null)));
    return stack;
  }

  onReset(listener: (index: number) => void): Disposable {
    return add(this.#onReset, listener);
  }

  onVoters(listener: (voters: readonly MemberId[]) => void): Disposable {
    return add(this.#onVoters, listener);
  }

  changed(changes: readonly Change[]): void {
    this.#notify(this.#onChange, changes);
  }

  reset(index: number): void {
    this.#notify(this.#onReset, index);
  }

  votersChanged(voters: readonly MemberId[]): void {
    this.#notify(this.#onVoters, voters);
  }

  #notify<T>(listeners: ReadonlySet<(what: T) => void>, what: T): void {
    for (const listener of listeners) {
      try {
        listener(what);
      } catch (error) {
        this.#log.error({ err: error }, "a listener of registry changes failed");
      }
    }
  }
}

function add<T>(listeners: Set<T>, listener: T): Disposable {
  listeners.add(listener);
  return { [Symbol.dispose]: () => listeners.delete(listener) };
}
