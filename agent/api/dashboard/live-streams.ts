import { randomUUID } from "node:crypto";
import type { ServerResponse } from "node:http";

import type { FastifyRequest } from "fastify";

import { Gathering } from "#agent/clock/gathering.ts";
import type { Issues } from "#agent/ports/issues.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Watching } from "#shared/contract/dashboard.ts";
import { TOPICS, type Topic } from "#shared/registry/tables.ts";

import { pictureOf } from "./picture.ts";
import { Reader } from "./reader.ts";
import { nextVersion, type Version } from "./version.ts";
import type { WatchDeps } from "./watch.ts";
import { Watches } from "./watches.ts";

/** Leader changes and timeouts emit no event, so they are polled at this interval. */
const LOOK_MS = 1000;
const LOOKS_PER_BEAT = 5;
/** Base delay for batching changes; it grows with the number of hosts. */
const GATHER_MS = 100;
const GATHER_MS_PER_HOST = 3;

export interface LiveDeps extends WatchDeps {
  readonly registry: Pick<Registry, "onChange" | "onReset">;
  readonly issues: Issues;
}

/** Streams changes of the cluster overview and of watched responses to clients. Idle without clients. */
export class LiveStreams implements Disposable {
  readonly #deps: LiveDeps;
  /** Maps each client to its stream id. */
  readonly #readers = new Map<Reader, string>();
  readonly #watches: Watches;
  /** Registry topics changed since the last refresh. */
  readonly #topics = new Set<Topic>();
  #picture: Version | null = null;
  #listening: DisposableStack | null = null;

  constructor(deps: LiveDeps) {
    this.#deps = deps;
    this.#watches = new Watches(deps, (readers) => this.#tell(readers));
  }

  add(request: FastifyRequest, out: ServerResponse): void {
    const [reader, id] = [new Reader(request, out), randomUUID()];
    this.#readers.set(reader, id);
    out.on("close", () => this.#remove(reader)).on("drain", () => this.#tell([reader]));
    this.#listening ??= this.#listen();
    reader.send("stream", JSON.stringify({ id }));
    this.#renew();
  }

  /** Sets a stream's watched URLs and returns the rejected ones; null if the caller owns no such stream. */
  watch(id: string, { principal }: FastifyRequest, urls: readonly string[]): Watching["refused"] | null {
    const reader = this.#readers.entries().find(([, own]) => own === id)?.[0];
    if (reader === undefined) return null;
    const { name, session, token } = reader.user;
    if (name !== principal?.name || session !== principal.session || token !== principal.token) return null;
    const refused = this.#watches.set(reader, urls);
    this.#tell([reader]);
    return refused;
  }

  [Symbol.dispose](): void {
    for (const reader of this.#readers.keys()) this.#remove(reader);
  }

  #remove(reader: Reader): void {
    if (!this.#readers.delete(reader)) return;
    this.#watches.set(reader, []);
    reader.end();
    if (this.#readers.size > 0) return;
    this.#listening?.dispose();
    this.#listening = null;
    this.#picture = null;
    this.#topics.clear();
  }

  #listen(): DisposableStack {
    const { queries, registry, clock } = this.#deps;
    const stack = new DisposableStack();
    const gathering = stack.use(new Gathering({ clock }, () => this.#renew()));
    const gather = (): void => gathering.add(GATHER_MS + GATHER_MS_PER_HOST * queries.registry.members.size);
    const changed = (topics: readonly Topic[]): void => {
      for (const topic of topics) this.#topics.add(topic);
      gather();
    };
    const heard = (): void => {
      this.#watches.stir(({ gossip }) => gossip === true);
      gather();
    };
    stack.use(registry.onChange((changes) => changed(changes.map(({ topic }) => topic))));
    stack.use(registry.onReset(() => changed(TOPICS)));
    stack.use(queries.membership.onChange(heard));
    let looks = 0;
    const look = (): void => {
      gather();
      looks += 1;
      if (looks % LOOKS_PER_BEAT === 0) for (const reader of this.#readers.keys()) reader.send("beat", "{}");
    };
    stack.use(clock.every(LOOK_MS, look));
    return stack;
  }

  #renew(): void {
    const changed = this.#topics;
    this.#picture = nextVersion(this.#picture, pictureOf(this.#deps.queries, this.#deps.issues));
    for (const reader of this.#readers.keys()) for (const topic of changed) reader.topics.add(topic);
    this.#watches.stir(({ topics }) => topics.some((topic) => changed.has(topic)));
    changed.clear();
    this.#tell(this.#readers.keys());
  }

  #tell(readers: Iterable<Reader>): void {
    for (const reader of readers) {
      if (!this.#readers.has(reader) || this.#picture === null) continue;
      if (reader.mayRead) reader.catchUp(this.#picture);
      else this.#remove(reader);
    }
  }
}
