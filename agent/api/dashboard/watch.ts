import type { FastifyRequest } from "fastify";
import { inject } from "light-my-request";

import { SESSION_HEADER } from "#agent/api/auth/sessions.ts";
import { markInnerConnection } from "#agent/api/callers.ts";
import { findMember } from "#agent/api/native/names.ts";
import type { Queries } from "#agent/api/ports.ts";
import { Gathering } from "#agent/clock/gathering.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { AgentLogs } from "#agent/ports/issues.ts";
import type { Log } from "#agent/ports/log.ts";
import type { WatchedAnswer } from "#shared/contract/dashboard.ts";
import type { LogPiece } from "#shared/contract/issues.ts";

import type { Reader, Watched } from "./reader.ts";
import { nextVersion, type Version } from "./version.ts";
import type { Occasions } from "./watchable.ts";

/** Minimum time between refreshes; it grows with the number of hosts. */
const REST_MS = 250;
const REST_MS_PER_HOST = 5;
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
export class Watch implements Watched, Disposable {
  readonly readers = new Set<Reader>();
  readonly occasions: Occasions;
  version: Version | null = null;
  readonly #deps: WatchDeps;
  readonly #url: string;
  readonly #tell: () => void;
  readonly #gathering: Gathering;
  readonly #over = new AbortController();
  #isAsking = false;
  #isStale = false;
  #awaitsLine = false;

  constructor(deps: WatchDeps, options: { url: string; occasions: Occasions; tell: () => void }) {
    this.#deps = deps;
    this.#url = options.url;
    this.occasions = options.occasions;
    this.#tell = options.tell;
    const everyMs = REST_MS + REST_MS_PER_HOST * deps.queries.registry.members.size;
    this.#gathering = new Gathering(deps, () => void this.#renew(), { everyMs });
  }

  /** Schedules a refresh because the response may have changed. */
  stir(): void {
    if (this.#isAsking) this.#isStale = true;
    else this.#gathering.add();
  }

  [Symbol.dispose](): void {
    this.#gathering[Symbol.dispose]();
    this.#over.abort();
  }

  async #renew(): Promise<void> {
    this.#isAsking = true;
    try {
      await this.#ask();
    } catch (err) {
      this.#deps.log.error({ err }, "failed to refresh a watched response");
    }
    this.#isAsking = false;
    this.#gathering.add(this.#isStale ? 0 : this.occasions.everyMs);
  }

  async #ask(): Promise<void> {
    const asker = this.readers.values().find((reader) => !reader.isBlocked && reader.mayRead);
    this.#isStale = asker === undefined;
    if (asker === undefined) return;
    const answer = await getAs(asker.request, this.#url);
    // If the client's login or role changed meanwhile, its response is not valid for the other clients.
    if (!asker.mayRead) this.#isStale = true;
    if (this.#over.signal.aborted || !asker.mayRead) return;
    const last = this.version;
    this.version = nextVersion(last, answer);
    if (this.version !== last) this.#tell();
    if (this.occasions.logged === true && answer.status === 200)
      void this.#awaitLine(answer.body as LogPiece);
  }

  async #awaitLine({ host, cursor }: LogPiece): Promise<void> {
    const { queries, agentLogs } = this.#deps;
    const peer = findMember(queries, host)?.peer;
    if (this.#awaitsLine || peer === undefined || agentLogs === undefined) return;
    this.#awaitsLine = true;
    try {
      await agentLogs.beyond(peer, cursor.slice(cursor.indexOf(":") + 1), this.#over.signal);
      this.stir();
    } catch {
      // The next periodic refresh reports the error.
    }
    this.#awaitsLine = false;
  }
}

async function getAs(request: FastifyRequest, url: string): Promise<WatchedAnswer> {
  const login = Object.entries(request.headers).filter(([name]) => LOGIN_HEADERS.includes(name));
  const answer = await inject(
    (inner, out) => {
      markInnerConnection(inner.socket, request);
      request.server.anyDialect(inner, out);
    },
    { url, headers: Object.fromEntries(login) },
  );
  return { url, status: answer.statusCode, body: answer.json() };
}
