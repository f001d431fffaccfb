import type { FastifyInstance, FastifyReply, FastifyRequest } from "fastify";

import { ChangeWaiters } from "./blocking-read-waiters.ts";
import { quotaKeyOf } from "#agent/api/auth/caller-network-origin.ts";
import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";
import type { Queries } from "./ports.ts";
import { requireMatch, entityTag, isNotModified } from "#agent/api/http/conditional-requests.ts";
import { takeReadOptions, type ReadOptions } from "#agent/api/http/read-consistency-params.ts";
import {
  lastChange,
  readScopeOf,
  etagVersionOf,
  targetVersionOf,
  type ReadScope,
} from "./route-registry-dependencies.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { INDEX_WAITERS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";

const READ_BARRIER_TIMEOUT_MS = 5000;
/** Random fraction added to blocking read timeouts, to avoid a thundering herd. */
const JITTER = 1 / 16;

declare module "fastify" {
  interface FastifyRequest {
    /** The minimum registry index that the response reflects; null before authorization and for writes. */
    readIndex: number | null;
    etag: string | null;
    /** The client asked the request to block, so it does not count as slow. */
    waited: boolean;
  }
}

interface StateDeps {
  readonly registry: Registry;
  readonly queries: Queries;
}

interface Deps {
  readonly registry: Registry;
  readonly clock: Clock;
}

/**
 * Adds read options (http/read-consistency-params.ts), conditional requests, and freshness and ETag headers to every GET and HEAD.
 *
 * Handlers must read the registry before their first `await`, so that the data matches `readIndex` and `etag`, which
 * are set in the same event loop turn.
 */
export function registerReads(
  app: FastifyInstance,
  deps: StateDeps & { readonly reads: ReadCoordinator },
): void {
  const { registry, reads } = deps;
  app.decorateRequest("readIndex", null);
  app.decorateRequest("etag", null);
  app.decorateRequest("waited", false);

  app.addHook("preValidation", (request, _reply, done) => {
    if (!isRead(request) || request.is404) return done();
    request.readIndex = registry.state.index;
    const scope = readScopeOf(request);
    const readOptions = takeReadOptions(request.query as Record<string, unknown>, { blocks: scope !== null });
    if (readOptions === null) return done();
    return reads.waitUntilReadable(readOptions, scope, request);
  });

  app.addHook("preHandler", (request, reply, done) => {
    if (!isRead(request) || request.is404) return done();
    request.readIndex = registry.state.index;
    const scope = readScopeOf(request);
    const version = scope === null ? null : etagVersionOf(registry.state, scope);
    const tag = entityTag(app.history, version, targetVersionOf(registry.state, request));
    request.etag = tag;
    if (tag === null) return done();
    requireMatch(request, tag);
    if (!isNotModified(request, tag)) return done();
    void reply.code(304).send();
  });

  app.addHook("onSend", (request, reply, _payload, done) => {
    if (request.readIndex !== null) setFreshnessHeaders(request, reply, deps);
    else if (!isRead(request) && request.principal !== null) {
      // The write is applied locally by now, so a read with this `min_index` sees it on any agent.
      reply.header("x-muster-index", registry.state.index);
    }
    done();
  });
}

function setFreshnessHeaders(
  request: FastifyRequest,
  reply: FastifyReply,
  { registry, queries }: StateDeps,
): void {
  // The registry index was captured before the handler ran, so the body is at least this recent.
  reply.header("x-muster-index", request.readIndex);
  const { leader, ageMs } = registry.status();
  if (leader !== null) reply.header("x-muster-leader", leaderName(queries, leader));
  if (ageMs !== null) reply.header("x-muster-age-ms", Math.ceil(ageMs));
  if (request.etag !== null && reply.statusCode < 400) reply.header("etag", request.etag);
}

/** Delays reads until their consistency and blocking options are satisfied. */
export class ReadCoordinator implements Disposable {
  readonly #deps: Deps & { readonly waiters: ChangeWaiters };
  /** Limits the number of reads waiting for a log index or a registry change. */
  readonly #waitSlots = new FairShareLimiter(INDEX_WAITERS_MAX);
  /** A separate limit for read barriers, which finish quickly. */
  readonly #barrierSlots = new FairShareLimiter(INDEX_WAITERS_MAX);

  constructor({ registry, clock }: Deps) {
    this.#deps = { registry, clock, waiters: new ChangeWaiters({ registry, clock }) };
  }

  start(): void {
    this.#deps.waiters.start();
  }

  [Symbol.dispose](): void {
    this.#deps.waiters[Symbol.dispose]();
  }

  /** A waiting read fails on `quorum_lost`, `index_not_reached`, `overloaded`, `not_in_cluster` or disconnect. */
  async waitUntilReadable(
    readOptions: ReadOptions,
    scope: ReadScope | null,
    request: FastifyRequest,
  ): Promise<void> {
    const { registry, waiters, clock } = this.#deps;
    const signal = disconnectSignal(request);
    const startMs = clock.monotonicMs();
    if (readOptions.linearizable) await this.catchUp(request);
    const { minIndex, changedAfter } = readOptions;
    if (minIndex !== null && minIndex.index > registry.state.index) {
      const options = { timeoutMs: minIndex.waitMs, signal };
      await this.#asWaiter(request, () => registry.waitForIndex(minIndex.index, options));
    }
    if (changedAfter !== null && scope !== null && this.#unchanged(scope, changedAfter.index)) {
      const waitMs = changedAfter.waitMs * (1 + Math.random() * JITTER);
      const timeoutMs = waitMs - (clock.monotonicMs() - startMs);
      const options = { timeoutMs, signal };
      await this.#asWaiter(request, () => waiters.wait(scope, changedAfter.index, options));
    }
    request.server.accessControl.reauthorize(request);
    request.readIndex = registry.state.index;
  }

  /** Waits until the registry has every committed write. Fails on `quorum_lost`, `overloaded` or disconnect. */
  async catchUp(request: FastifyRequest): Promise<void> {
    using _ = acquireSlot(request, this.#barrierSlots);
    const signal = disconnectSignal(request);
    await this.#deps.registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS, signal });
    request.server.accessControl.reauthorize(request);
  }

  #unchanged(scope: ReadScope, after: number): boolean {
    return lastChange(this.#deps.registry.state, scope) <= after;
  }

  async #asWaiter(request: FastifyRequest, wait: () => Promise<unknown>): Promise<void> {
    using _ = acquireSlot(request, this.#waitSlots);
    request.waited = true;
    await wait();
  }
}

function acquireSlot(request: FastifyRequest, slots: FairShareLimiter): Disposable {
  const release = slots.take(quotaKeyOf(request));
  if (release === null) throw new AppError("overloaded", { what: "the number of blocking reads" });
  return { [Symbol.dispose]: release };
}

function isRead({ method }: FastifyRequest): boolean {
  return method === "GET" || method === "HEAD";
}

/** Returns the leader's host name if it is a valid header value, otherwise its peer id. */
function leaderName(queries: Queries, leader: MemberId): string {
  const name = queries.registry.members.get(leader)?.name;
  return name !== undefined && /^[\x21-\x7e]+$/.test(name) ? name : leader;
}
