import type { FastifyRequest } from "fastify";
import { inject } from "light-my-request";

import { SESSION_HEADER } from "#agent/api/auth/browser-sessions.ts";
import { markInternalConnection } from "#agent/api/auth/caller-network-origin.ts";
import { findMember } from "#agent/api/native/name-lookup.ts";
import type { Queries } from "#agent/api/ports.ts";
import { Debouncer } from "#agent/lib/clock/debounce.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { AgentLogs } from "#agent/ports/issues-and-diagnostics.ts";
import type { Log } from "#agent/ports/log.ts";
import type { WatchedResponse } from "#shared/contract/dashboard.ts";
import type { LogPiece } from "#shared/contract/issues-and-diagnostics.ts";

import type { StreamClient, Watched } from "./live-stream-subscriber.ts";
import { nextVersion, type Version } from "./versioned-value.ts";
import type { RefreshTriggers } from "./watchable-urls.ts";

/** Minimum time between refreshes of a watched URL; it grows with the number of hosts. */
const MIN_INTERVAL_MS = 250;
const MIN_INTERVAL_MS_PER_HOST = 5;
const LOGIN_HEADERS = ["authorization", "cookie", SESSION_HEADER];

export interface WatchDeps {
  readonly queries: Queries;
  readonly clock: Clock;
  readonly log: Log;
  readonly agentLogs?: AgentLogs;
}

/**
 * Keeps one URL's response current for all stream clients of one role. Sends an in-process GET with one client's
 * credentials, so the usual access checks, handler and deadlines apply. One request runs at a time.
 */
export class UrlWatch implements Watched, Disposable {
  readonly clients = new Set<StreamClient>();
  readonly triggers: RefreshTriggers;
  version: Version | null = null;
  readonly #deps: WatchDeps;
  readonly #url: string;
  readonly #onVersion: () => void;
  readonly #debouncer: Debouncer;
  readonly #disposed = new AbortController();
  #isFetching = false;
  #isStale = false;
  #isAwaitingLog = false;

  constructor(deps: WatchDeps, options: { url: string; triggers: RefreshTriggers; onVersion: () => void }) {
    this.#deps = deps;
    this.#url = options.url;
    this.triggers = options.triggers;
    this.#onVersion = options.onVersion;
    const everyMs = MIN_INTERVAL_MS + MIN_INTERVAL_MS_PER_HOST * deps.queries.registry.members.size;
    this.#debouncer = new Debouncer(deps, () => void this.#refresh(), { everyMs });
  }

  invalidate(): void {
    if (this.#isFetching) this.#isStale = true;
    else this.#debouncer.schedule();
  }

  [Symbol.dispose](): void {
    this.#debouncer[Symbol.dispose]();
    this.#disposed.abort();
  }

  async #refresh(): Promise<void> {
    this.#isFetching = true;
    try {
      await this.#fetch();
    } catch (err) {
      this.#deps.log.error({ err }, "failed to refresh a watched response");
    }
    this.#isFetching = false;
    this.#debouncer.schedule(this.#isStale ? 0 : this.triggers.everyMs);
  }

  async #fetch(): Promise<void> {
    const client = this.clients.values().find((reader) => !reader.isBlocked && reader.mayRead);
    this.#isStale = client === undefined;
    if (client === undefined) return;
    const response = await getAs(client.request, this.#url);
    // If the client's login or role changed meanwhile, its response is not valid for the other clients.
    if (!client.mayRead) this.#isStale = true;
    if (this.#disposed.signal.aborted || !client.mayRead) return;
    const last = this.version;
    this.version = nextVersion(last, response);
    if (this.version !== last) this.#onVersion();
    if (this.triggers.logged === true && response.status === 200)
      void this.#awaitLogLine(response.body as LogPiece);
  }

  async #awaitLogLine({ host, cursor }: LogPiece): Promise<void> {
    const { queries, agentLogs } = this.#deps;
    const peer = findMember(queries, host)?.peer;
    if (this.#isAwaitingLog || peer === undefined || agentLogs === undefined) return;
    this.#isAwaitingLog = true;
    try {
      await agentLogs.waitForMore(peer, cursor.slice(cursor.indexOf(":") + 1), this.#disposed.signal);
      this.invalidate();
    } catch {
      // Waiting for a log line failed. The URL's next periodic refresh reports the error.
    }
    this.#isAwaitingLog = false;
  }
}

async function getAs(request: FastifyRequest, url: string): Promise<WatchedResponse> {
  const login = Object.entries(request.headers).filter(([name]) => LOGIN_HEADERS.includes(name));
  const response = await inject(
    (inner, out) => {
      markInternalConnection(inner.socket, request);
      request.server.anyDialect(inner, out);
    },
    { url, headers: Object.fromEntries(login) },
  );
  return { url, status: response.statusCode, body: response.json() };
}
