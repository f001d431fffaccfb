import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";

import type { FastifyInstance } from "fastify";
import { inject, type InjectOptions, type Response } from "light-my-request";

import { DIALECT_SERVERS, type ServerName } from "#agent/api/dialect-servers.ts";
import { RestApi, type RestApiDeps, type RestApiOptions } from "#agent/api/rest-api.ts";
import { recordResponses, ResponseRecorder } from "#test/support/openapi-validator.ts";
import { buildServer, type ApiServer, type ServerContext } from "#agent/api/build-server.ts";

import { borrowServer } from "./server-pool.ts";

type ServerHook = (app: FastifyInstance) => unknown;

/** The REST API with test hooks. Closing it throws if any response violated its OpenAPI document. */
export class TestRestApi extends RestApi {
  readonly #serverHooks: ServerHook[] = [];
  readonly #recorder = new ResponseRecorder();
  readonly #stack = new DisposableStack();
  #isPreloaded = false;

  /** Injected requests have no socket whose owner could be looked up, so by default they count as root's. */
  constructor(
    deps: Omit<RestApiDeps, "localClients"> & Partial<Pick<RestApiDeps, "localClients">>,
    options: RestApiOptions,
  ) {
    super({ localClients: { kindOf: () => Promise.resolve("administrator") }, ...deps }, options);
  }

  /** Uses a pooled server, unless a test has hooks to add or a benchmark measures it. */
  protected override buildServer(name: ServerName, context: ServerContext): Promise<ApiServer> {
    if (this.#serverHooks.length === 0 && "VITEST" in process.env)
      return borrowServer(name, { context, recorder: this.#recorder });
    return buildServer(name, context, (app) => {
      recordResponses(app, () => this.#recorder);
      for (const prepare of this.#serverHooks) prepare(app);
    });
  }

  /** Registers a hook for the Fastify servers that have not received a request yet. */
  onServer(prepare: ServerHook): void {
    this.#serverHooks.push(prepare);
  }

  readonly addHook = ((...hook: Parameters<FastifyInstance["addHook"]>) =>
    this.onServer((app) => app.addHook(...hook))) as FastifyInstance["addHook"];

  /** Resolves once the routes of the named dialects, by default all, are loaded. */
  override ready(names: readonly ServerName[] = Object.keys(DIALECT_SERVERS) as ServerName[]): Promise<void> {
    this.#isPreloaded = true;
    return super.ready(names);
  }

  /** Sends a request in-process, without a socket. */
  inject(options: InjectOptions | string): Promise<Response> {
    if (!this.#isPreloaded) void super.ready(); // Start loading routes, as the real listeners do.
    return inject(this.routing, options);
  }

  /** Starts an HTTP listener and returns its URL. */
  async listen({ host, port }: { readonly host: string; readonly port: number }): Promise<string> {
    const server = createServer(this.routing).listen({ host, port });
    this.#stack.defer(() => server.close().closeAllConnections());
    await once(server, "listening");
    return `http://${host}:${(server.address() as AddressInfo).port}`;
  }

  override async close(): Promise<void> {
    await super.close();
    this.#stack.dispose();
    const violations = this.#recorder.violations();
    if (violations.length > 0)
      throw new Error(`traffic does not match the OpenAPI document:\n${violations.join("\n")}`);
  }
}
