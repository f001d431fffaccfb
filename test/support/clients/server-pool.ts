import type { ServerResponse } from "node:http";

import { buildServer, type ApiServer, type ServerContext } from "#agent/api/build-server.ts";
import type { ServerName } from "#agent/api/dialect-servers.ts";
import { recordResponses, type ResponseRecorder } from "#test/support/openapi-validator.ts";

// Registering routes and compiling schemas takes longer than most API tests. So a worker builds each server once, over
// proxies that forward to the test that currently borrows it.

interface Borrower {
  readonly context: ServerContext;
  readonly recorder: ResponseRecorder;
}

const idle = new Map<string, PooledServer[]>();

/** Lends a server to one API. Closing it returns it to the pool. */
export async function borrowServer(name: ServerName, borrower: Borrower): Promise<ApiServer> {
  const { deps, options } = borrower.context;
  // Optional dependencies and the Identity option decide which routes exist.
  const key = [name, options.identity, ...Object.keys(deps).sort(), ...Object.keys(deps.queries)].join();
  const pooled = idle.get(key)?.pop()?.lendTo(borrower) ?? new PooledServer(name, borrower);
  const server = await pooled.server;
  const responses = new Set<ServerResponse>();
  let isReturned = false;
  return {
    declared: server.declared,
    routing(request, response) {
      if (isReturned) return void response.destroy();
      responses.add(response.once("finish", () => responses.delete(response)));
      server.routing(request, response);
    },
    async close() {
      // A handler that is still running would continue with the next test's state.
      if (isReturned || responses.values().some(({ writableEnded }) => !writableEnded)) return;
      isReturned = true;
      idle.set(key, [...(idle.get(key) ?? []), pooled]);
    },
  };
}

class PooledServer {
  readonly server: Promise<ApiServer>;
  readonly #resets: (() => void)[] = [];
  #borrower: Borrower;
  #isBuilt = false;

  constructor(name: ServerName, borrower: Borrower) {
    this.#borrower = borrower;
    const context = this.#forward(() => this.#borrower.context);
    const common = { ...context.common, routeState: this.#routeState };
    this.server = buildServer(name, { ...context, common, deps: { ...context.deps } }, (app) =>
      recordResponses(app, () => this.#borrower.recorder),
    ).finally(() => (this.#isBuilt = true));
  }

  lendTo(borrower: Borrower): this {
    this.#borrower = borrower;
    for (const reset of this.#resets) reset();
    return this;
  }

  readonly #routeState: ServerContext["common"]["routeState"] = (create) => {
    const fresh = () => this.#borrower.context.common.routeState(create);
    let state = fresh();
    this.#resets.push(() => (state = fresh()));
    return this.#forward(() => state);
  };

  /** What routes take from the proxy while they are registered forwards too, because they keep it. */
  #forward<T extends object>(current: () => T): T {
    return new Proxy({} as T, {
      get: (_, key) => {
        const read = (): unknown => Reflect.get(current(), key);
        const value = read();
        if (typeof value === "function")
          return (...args: unknown[]): unknown => Reflect.apply(read() as () => unknown, current(), args);
        const isKept = !this.#isBuilt && typeof value === "object" && value !== null;
        return isKept ? this.#forward(read as () => object) : value;
      },
      set: (_, key, value) => Reflect.set(current(), key, value),
      has: (_, key) => key in current(),
      ownKeys: () => Reflect.ownKeys(current()),
      getOwnPropertyDescriptor: (_, key) => Reflect.getOwnPropertyDescriptor(current(), key),
    });
  }
}
