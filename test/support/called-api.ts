import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";

import type { FastifyInstance } from "fastify";
import { inject, type InjectOptions, type Response } from "light-my-request";

import { DIALECT_SERVERS, type ServerName } from "#agent/api/dialect-servers.ts";
import { RestApi, type RestApiDeps, type RestApiOptions } from "#agent/api/rest-api.ts";
import { Witness } from "#test/support/described.ts";

type Preparation = (app: FastifyInstance) => unknown;

/** The REST API as a test calls it, and looks into it. Closing it fails if an answer was not as its OpenAPI document says. */
export class CalledApi extends RestApi {
  readonly #preparations: Preparation[];
  readonly #witness: Witness;
  readonly #stack = new DisposableStack();

  constructor(deps: RestApiDeps, options: RestApiOptions) {
    const witness = new Witness();
    const preparations: Preparation[] = [(app) => witness.watch(app)];
    const onServer = (app: FastifyInstance): void => {
      for (const prepare of preparations) prepare(app);
    };
    super({ ...deps, onServer }, options);
    this.#preparations = preparations;
    this.#witness = witness;
  }

  /** For servers that have not been asked yet. */
  onServer(prepare: Preparation): void {
    this.#preparations.push(prepare);
  }

  readonly addHook = ((...hook: Parameters<FastifyInstance["addHook"]>) =>
    this.onServer((app) => app.addHook(...hook))) as FastifyInstance["addHook"];

  /** With the routes of all dialects. */
  override ready(): Promise<void> {
    return super.ready(Object.keys(DIALECT_SERVERS) as ServerName[]);
  }

  /** A request without a socket. */
  inject(options: InjectOptions | string): Promise<Response> {
    void super.ready(); // As the listeners do.
    return inject(this.routing, options);
  }

  /** Answers with its URL. */
  async listen({ host, port }: { readonly host: string; readonly port: number }): Promise<string> {
    const server = createServer(this.routing).listen({ host, port });
    this.#stack.defer(() => server.close().closeAllConnections());
    await once(server, "listening");
    return `http://${host}:${(server.address() as AddressInfo).port}`;
  }

  override async close(): Promise<void> {
    await super.close();
    this.#stack.dispose();
    const faults = this.#witness.faults();
    if (faults.length > 0) throw new Error(`not as agent/api/openapi/apis says:\n${faults.join("\n")}`);
  }
}
