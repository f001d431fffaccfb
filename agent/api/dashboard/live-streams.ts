import { randomUUID } from "node:crypto";
import type { ServerResponse } from "node:http";

import type { FastifyRequest } from "fastify";

import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Issues } from "#agent/ports/issues.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Watching } from "#shared/contract/dashboard.ts";
import { TOPICS, type Topic } from "#shared/registry/tables.ts";

import { clusterOverviewOf } from "./cluster-overview.ts";
import { StreamClient } from "./stream-client.ts";
import { nextVersion, type Version } from "./versioned-value.ts";
import type { WatchDeps } from "./url-watch.ts";
import { WatchSubscriptions } from "./watch-subscriptions.ts";

/** Leader changes and timeouts emit no event, so they are polled at this interval. */
const POLL_INTERVAL_MS = 1000;
const POLLS_PER_HEARTBEAT = 5;
/** Base delay for batching changes; it grows with the number of hosts. */
const DEBOUNCE_MS = 100;
const DEBOUNCE_MS_PER_HOST = 3;

export interface LiveDeps extends WatchDeps {
  readonly registry: Pick<Registry, "onChange" | "onReset">;
  readonly issues: Issues;
}

/** Streams changes of the cluster overview and of watched responses to clients. Idle without clients. */
export class LiveStreams implements Disposable {
  readonly #deps: LiveDeps;
  /** Maps each client to its stream id. */
  readonly #readers = new Map<StreamClient, string>();
  readonly #watches: WatchSubscriptions;
  /** Registry topics changed since the last refresh. */
  readonly #topics = new Set<Topic>();
  #overview: Version | null = null;
  #subscriptions: DisposableStack | null = null;

  constructor(deps: LiveDeps) {
    this.#deps = deps;
    this.#watches = new WatchSubscriptions(deps, (readers) => this.#notify(readers));
  }

  add(request: FastifyRequest, out: ServerResponse): void {
    const [reader, id] = [new StreamClient(request, out), randomUUID()];
    this.#readers.set(reader, id);
    out.on("close", () => this.#remove(reader)).on("drain", () => this.#notify([reader]));
    this.#subscriptions ??= this.#listen();
    reader.send("stream", JSON.stringify({ id }));
    this.#refresh();
  }

  /** Sets a stream's watched URLs and returns the rejected ones; null if the caller owns no such stream. */
  watch(id: string, { principal }: FastifyRequest, urls: readonly string[]): Watching["refused"] | null {
    const reader = this.#readers.entries().find(([, own]) => own === id)?.[0];
    if (reader === undefined) return null;
    const { name, session, token } = reader.user;
    if (name !== principal?.name || session !== principal.session || token !== principal.token) return null;
    const refused = this.#watches.set(reader, urls);
    this.#notify([reader]);
    return refused;
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers.keys()) this.#remove(reader);
  }

  #remove(reader: StreamClient): void {
    if (!this.#readers.delete(reader)) return;
    this.#watches.set(reader, []);
    reader.end();
    if (this.#readers.size > 0) return;
    this.#subscriptions?.dispose();
    this.#subscriptions = null;
    this.#overview = null;
    this.#topics.clear();
  }

  #listen(): DisposableStack {
    const { queries, registry, clock } = this.#deps;
    const stack = new DisposableStack();
    const debouncer = stack.use(new Debouncer({ clock }, () => this.#refresh()));
    const scheduleRefresh = (): void =>
      debouncer.schedule(DEBOUNCE_MS + DEBOUNCE_MS_PER_HOST * queries.registry.members.size);
    const changed = (topics: readonly Topic[]): void => {
      for (const topic of topics) this.#topics.add(topic);
      scheduleRefresh();
    };
    const onGossip = (): void => {
      this.#watches.invalidate(({ gossip }) => gossip === true);
      scheduleRefresh();
    };
    stack.use(registry.onChange((changes) => changed(changes.map(({ topic }) => topic))));
    stack.use(registry.onReset(() => changed(TOPICS)));
    stack.use(queries.membership.onChange(onGossip));
    let polls = 0;
    const poll = (): void => {
      scheduleRefresh();
      polls += 1;
      if (polls % POLLS_PER_HEARTBEAT === 0)
        for (const reader of this.#readers.keys()) reader.send("beat", "{}");
    };
    stack.use(clock.every(POLL_INTERVAL_MS, poll));
    return stack;
  }

  #refresh(): void {
    const changed = this.#topics;
    this.#overview = nextVersion(this.#overview, clusterOverviewOf(this.#deps.queries, this.#deps.issues));
    for (const reader of this.#readers.keys()) for (const topic of changed) reader.topics.add(topic);
    this.#watches.invalidate(({ topics }) => topics.some((topic) => changed.has(topic)));
    changed.clear();
    this.#notify(this.#readers.keys());
  }

  #notify(readers: Iterable<StreamClient>): void {
    for (const reader of readers) {
      if (!this.#readers.has(reader) || this.#overview === null) continue;
      if (reader.mayRead) reader.catchUp(this.#overview);
      else this.#remove(reader);
    }
  }
}
