import type { FastifyInstance } from "fastify";

import { holderOf } from "#agent/api/callers.ts";
import { hangUpSignal } from "#agent/api/hang-up.ts";
import type { Queries } from "#agent/api/ports.ts";
import { parseWait } from "#agent/api/read-wishes.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { BootstrapState } from "#shared/bootstrap/machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { BOOTSTRAP_WAIT_MS_MAX, BOOTSTRAP_WAITERS_MAX } from "#shared/lib/limits.ts";
import { Shares } from "#shared/lib/shares.ts";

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
export function registerBootstrapWaits(
  app: FastifyInstance,
  { queries, bootstrapWaits: waits }: Pick<Deps, "queries"> & { readonly bootstrapWaits: BootstrapWaits },
): void {
  app.addHook("preHandler", (request, _reply, done) => {
    const { waitsFor } = request.routeOptions.config;
    const { wait, state } = request.query as { readonly wait?: string; readonly state?: string };
    if (waitsFor === undefined || wait === undefined) return done();
    const timeoutMs = Math.min(parseWait(wait), BOOTSTRAP_WAIT_MS_MAX);
    const known = state ?? waitsFor(queries.bootstrap.state);
    request.waited = true;
    return waits
      .untilNot(known, waitsFor, { timeoutMs, signal: hangUpSignal(request), holder: holderOf(request) })
      .then(() => app.keeper.admitStill(request));
  });
}

/** Long-poll requests waiting for the bootstrap state to change. */
export class BootstrapWaits implements Disposable {
  readonly #deps: Deps;
  readonly #releases = new Set<() => void>();
  readonly #places = new Shares(BOOTSTRAP_WAITERS_MAX);
  #closed = false;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /**
   * Resolves when the state's name differs from `known`, on timeout, or when the server closes. Rejects with
   * `overloaded` or the signal's reason.
   */
  async untilNot(
    known: string,
    wordOf: (state: BootstrapState) => string,
    {
      timeoutMs,
      signal,
      holder,
    }: { readonly timeoutMs: number; readonly signal: AbortSignal; readonly holder: string },
  ): Promise<void> {
    const { bootstrap } = this.#deps.queries;
    if (this.#closed || wordOf(bootstrap.state) !== known) return;
    const leave = this.#places.take(holder);
    if (leave === null) {
      throw new AppError("overloaded", { what: "the number of callers that wait for the bootstrap" });
    }
    const { promise: released, resolve: release } = Promise.withResolvers<void>();
    const over = new AbortController();
    using _ = bootstrap.onChange((state) => {
      if (wordOf(state) !== known) release();
    });
    this.#releases.add(release);
    try {
      const late = this.#deps.clock.sleep(timeoutMs, AbortSignal.any([signal, over.signal]));
      await Promise.race([released, late]);
    } finally {
      this.#releases.delete(release);
      leave();
      over.abort();
    }
  }

  [Symbol.dispose](): void {
    this.#closed = true;
    for (const release of this.#releases) release();
  }
}
