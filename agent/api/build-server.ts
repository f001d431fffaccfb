import type { RequestListener } from "node:http";

import type { FastifyInstance } from "fastify";

import type { Route } from "#agent/api/http/route-table.ts";
import { createServer, type SharedServerDeps } from "#agent/api/http/server.ts";
import type { NativeDeps } from "#agent/api/native/native-deps.ts";
import { openApiRoutes } from "#agent/api/openapi/routes.ts";

import { DIALECT_SERVERS, serverOf, type DialectOptions, type ServerName } from "./dialect-servers.ts";
import type { Jobs } from "./ports.ts";

declare module "fastify" {
  interface FastifyInstance {
    /** Dispatches a request across all APIs, not only this server's routes. */
    anyDialect: RequestListener;
  }
}

/** Everything that a server knows of its agent. A server has no other state: see `routeState`. */
export interface ServerContext {
  readonly common: SharedServerDeps;
  readonly deps: NativeDeps & { readonly jobs: Jobs };
  readonly options: DialectOptions;
  readonly anyDialect: RequestListener;
  readonly routesOf: (name: ServerName) => Promise<readonly Route[]>;
}

export interface ApiServer extends Pick<FastifyInstance, "routing" | "declared"> {
  close(): Promise<unknown>;
}

/** Builds the server of one API. `prepare` is called before its routes are registered. */
export async function buildServer(
  name: ServerName,
  { common, deps, options, anyDialect, routesOf }: ServerContext,
  prepare?: (app: FastifyInstance) => void,
): Promise<ApiServer> {
  const app = createServer(common, (path) => serverOf(path) === name);
  app.decorate("anyDialect", anyDialect);
  prepare?.(app);
  void DIALECT_SERVERS[name](app, deps, options);
  if (name === "native")
    void app.register(openApiRoutes, { names: Object.keys(DIALECT_SERVERS) as ServerName[], routesOf });
  await app.ready();
  return app;
}
