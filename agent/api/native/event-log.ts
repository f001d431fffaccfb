import type { Registry } from "#agent/ports/registry.ts";
import { EventDescriber, type DescribedChange } from "#shared/events/event-describer.ts";
import { EVENT_QUEUE_MAX } from "#shared/lib/limits.ts";

/** Remembers the last `EVENT_QUEUE_MAX` things that happened in the cluster, as this agent has applied them. */
export class EventLog implements Disposable {
  readonly #registry: Pick<Registry, "state" | "onChange" | "onReset">;
  readonly #subscriptions = new DisposableStack();
  #events: DescribedChange[] = [];

  constructor(deps: { readonly registry: Pick<Registry, "state" | "onChange" | "onReset"> }) {
    this.#registry = deps.registry;
  }

  start(): void {
    const registry = this.#registry;
    let describer = new EventDescriber(registry.state);
    this.#subscriptions.use(
      registry.onChange((changes) => {
        for (const event of describer.describe(registry.state, changes)) this.#events.push(event);
        while (this.#events.length > EVENT_QUEUE_MAX) this.#events.shift();
      }),
    );
    this.#subscriptions.use(
      registry.onReset(() => {
        describer = new EventDescriber(registry.state);
        this.#events = [];
      }),
    );
  }

  /** Returns the events of the log entries after an index, oldest first. */
  after(index: number): readonly DescribedChange[] {
    return this.#events.slice(this.#events.findLastIndex((event) => event.index <= index) + 1);
  }

  [Symbol.dispose](): void {
    this.#subscriptions.dispose();
  }
}
