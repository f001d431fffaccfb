import type { FastifyInstance } from "fastify";

import { quotaKeyOf } from "#agent/api/auth/caller-network-origin.ts";
import { disconnectSignal } from "#agent/api/http/client-disconnect.ts";
import type { Queries } from "./ports.ts";
import { parseWait } from "#agent/api/http/read-consistency-params.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BOOTSTRAP_WAIT_MS_MAX, BOOTSTRAP_WAITERS_MAX } from "#shared/lib/limits.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";

declare module "fastify" {
  interface FastifyContextConfig {
    /**
     * Maps the bootstrap state to this route's name for it. With `wait=30s` the route responds when the name changes or
     * on timeout. With `state=NAME` it responds at once if the name already differs, so no change between calls is
     * missed.
     */
    waitsFor?: (state: BootstrapState) => string;
  }
}

interface Deps {
  readonly queries: Pick<Queries, "bootstrap">;
  readonly clock: Clock;
}

/**
 * Adds long polling to the bootstrap status routes. Call before registering the freshness hooks. If `min_index` is
 * given, `wait` applies to the index.
 */
export function registerBootstrapLongPoll(
  app: FastifyInstance,
  { queries, bootstrapWaits: waits }: Pick<Deps, "queries"> & { readonly bootstrapWaits: BootstrapWaiters },
): void {
  app.addHook("preHandler", (request, _reply, done) => {
    const { waitsFor } = request.routeOptions.config;
    const { wait, state } = request.query as { readonly wait?: string; readonly state?: string };
    if (waitsFor === undefined || wait === undefined) return done();
    const timeoutMs = Math.min(parseWait(wait), BOOTSTRAP_WAIT_MS_MAX);
    const known = state ?? waitsFor(queries.bootstrap.state);
    request.waited = true;
    return waits
      .waitForChange(known, waitsFor, {
        timeoutMs,
        signal: disconnectSignal(request),
        holder: quotaKeyOf(request),
      })
      .then(() => app.accessControl.reauthorize(request));
  });
}

/** Long-poll requests waiting for the bootstrap state to change. */
export class BootstrapWaiters implements Disposable {
  readonly #deps: Deps;
  readonly #releases = new Set<() => void>();
  readonly #slots = new FairShareLimiter(BOOTSTRAP_WAITERS_MAX);
  #closed = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Resolves when the bootstrap state's name differs from `known`, on timeout, or when the server closes. Rejects with
   * `overloaded` or the signal's reason.
   */
  async waitForChange(
    known: string,
    stateNameOf: (state: BootstrapState) => string,
    {
      timeoutMs,
      signal,
      holder,
    }: { readonly timeoutMs: number; readonly signal: AbortSignal; readonly holder: string },
  ): Promise<void> {
    const { bootstrap } = this.#deps.queries;
    if (this.#closed || stateNameOf(bootstrap.state) !== known) return;
    const releaseSlot = this.#slots.take(holder);
    if (releaseSlot === null) {
      throw new AppError("overloaded", { what: "the number of clients waiting for the bootstrap" });
    }
    const { promise: released, resolve: release } = Promise.withResolvers<void>();
    using _ = bootstrap.onChange((state) => {
      if (stateNameOf(state) !== known) release();
    });
    this.#releases.add(release);
    try {
      await raceTimeout(this.#deps.clock, timeoutMs, released, undefined, signal);
    } finally {
      this.#releases.delete(release);
      releaseSlot();
    }
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    for (const release of this.#releases) release();
  }
}
