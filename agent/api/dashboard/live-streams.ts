import { randomUUID } from "node:crypto";
import type { ServerResponse } from "node:http";

import type { FastifyRequest } from "fastify";

import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Issues } from "#agent/ports/issues-and-diagnostics.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Watching } from "#shared/contract/dashboard.ts";
import { TOPICS, type Topic } from "#shared/registry/tables.ts";

import { clusterOverviewOf } from "./cluster-overview.ts";
import { StreamClient } from "./live-stream-subscriber.ts";
import { nextVersion, type Version } from "./versioned-value.ts";
import type { WatchDeps } from "./watched-url-refresher.ts";
import { WatchSubscriptions } from "./watch-subscriptions.ts";

/** Leader changes and timeouts emit no event, so they are polled at this interval. */
const POLL_INTERVAL_MS = 1000;
const POLLS_PER_HEARTBEAT = 5;
/** Base delay for batching changes streamed to the dashboard; it grows with the number of hosts. */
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
  readonly #clients = new Map<StreamClient, string>();
  readonly #watches: WatchSubscriptions;
  /** Registry topics changed since the last refresh. */
  readonly #topics = new Set<Topic>();
  #overview: Version | null = null;
  #subscriptions: DisposableStack | null = null;

  constructor(deps: LiveDeps) {
    this.#deps = deps;
    this.#watches = new WatchSubscriptions(deps, (clients) => this.#notify(clients));
  }

  add(request: FastifyRequest, out: ServerResponse): void {
    const [client, id] = [new StreamClient(request, out), randomUUID()];
    this.#clients.set(client, id);
    out.on("close", () => this.#remove(client)).on("drain", () => this.#notify([client]));
    this.#subscriptions ??= this.#listen();
    client.send("stream", JSON.stringify({ id }));
    this.#refresh();
  }

  /** Sets a stream's watched URLs and returns the rejected ones; null if the caller owns no such stream. */
  watch(id: string, { principal }: FastifyRequest, urls: readonly string[]): Watching["refused"] | null {
    const client = this.#clients.entries().find(([, own]) => own === id)?.[0];
    if (client === undefined) return null;
    const { name, session, token } = client.user;
    if (name !== principal?.name || session !== principal.session || token !== principal.token) return null;
    const refused = this.#watches.set(client, urls);
    this.#notify([client]);
    return refused;
  }

  [Symbol.dispose](): void {
    for (const client of this.#clients.keys()) this.#remove(client);
  }

  #remove(client: StreamClient): void {
    if (!this.#clients.delete(client)) return;
    this.#watches.set(client, []);
    client.end();
    if (this.#clients.size > 0) return;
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
        for (const client of this.#clients.keys()) client.send("beat", "{}");
    };
    stack.use(clock.every(POLL_INTERVAL_MS, poll));
    return stack;
  }

  #refresh(): void {
    const changed = this.#topics;
    this.#overview = nextVersion(this.#overview, clusterOverviewOf(this.#deps.queries, this.#deps.issues));
    for (const client of this.#clients.keys()) for (const topic of changed) client.topics.add(topic);
    this.#watches.invalidate(({ topics }) => topics.some((topic) => changed.has(topic)));
    changed.clear();
    this.#notify(this.#clients.keys());
  }

  #notify(clients: Iterable<StreamClient>): void {
    for (const client of clients) {
      if (!this.#clients.has(client) || this.#overview === null) continue;
      if (client.mayRead) client.catchUp(this.#overview);
      else this.#remove(client);
    }
  }
}
