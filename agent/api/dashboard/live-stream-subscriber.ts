import type { ServerResponse } from "node:http";

import type { FastifyRequest } from "fastify";

import type { Principal } from "#agent/api/ports.ts";

import type { Version } from "./versioned-value.ts";

/** The latest response of a watched URL. `version` is null until the first fetch. */
export interface Watched {
  readonly version: Version | null;
}

/**
 * One Server-Sent Events client. It has no queue and only tracks the versions sent: under backpressure it skips
 * versions, then receives the latest in full.
 */
export class StreamClient {
  readonly request: FastifyRequest;
  readonly user: Principal;
  /** The latest API responses that this client watches, keyed by URL. */
  readonly watched = new Map<string, Watched>();
  /** Registry topics changed since the client was last notified. */
  readonly topics = new Set<string>();
  readonly #out: ServerResponse;
  readonly #sentVersions = new Map<string, symbol>();
  #sentOverview: symbol | null = null;

  constructor(request: FastifyRequest, out: ServerResponse) {
    this.request = request;
    this.user = request.principal as Principal;
    this.#out = out;
  }

  /** Whether the client's login is still valid and its role unchanged. */
  get mayRead(): boolean {
    try {
      this.request.server.accessControl.reauthorize(this.request);
      return this.request.principal?.role === this.user.role;
    } catch {
      return false;
    }
  }

  get isBlocked(): boolean {
    return this.#out.writableNeedDrain;
  }

  /** Sends pending updates until the connection blocks. */
  catchUp(overview: Version): void {
    this.#sendOverview(overview);
    if (this.topics.size > 0 && this.send("changed", JSON.stringify({ topics: [...this.topics] })))
      this.topics.clear();
    for (const url of this.#sentVersions.keys())
      if (!this.watched.has(url) && this.send("unwatched", JSON.stringify({ url })))
        this.#sentVersions.delete(url);
    for (const [url, { version }] of this.watched) if (version !== null) this.#sendResponse(url, version);
  }

  send(event: string, json: string): boolean {
    if (this.isBlocked) return false;
    this.#out.write(`event: ${event}\ndata: ${json}\n\n`);
    return true;
  }

  end(): void {
    if (this.isBlocked) this.#out.destroy();
    else this.#out.end();
  }

  #sendOverview({ id, value, patch }: Version): void {
    if (this.#sentOverview === id || this.isBlocked) return;
    const { name, role } = this.user;
    if (patch?.of === this.#sentOverview) this.send("picture_patch", `{"patch":${patch.text}}`);
    else this.send("picture", JSON.stringify({ ...value, user: { name, role } }));
    this.#sentOverview = id;
  }

  #sendResponse(url: string, { id, text, patch }: Version): void {
    const sent = this.#sentVersions.get(url);
    if (sent === id || this.isBlocked) return;
    if (patch === null || patch.of !== sent) this.send("answer", text);
    else this.send("answer_patch", `{"url":${JSON.stringify(url)},"patch":${patch.text}}`);
    this.#sentVersions.set(url, id);
  }
}
