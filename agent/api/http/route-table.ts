import type { FastifyContextConfig, FastifyInstance, FastifySchema } from "fastify";

import type { Gate } from "./access-control.ts";

export interface Route {
  readonly method: string;
  readonly url: string;
  readonly schema: FastifySchema;
  readonly config: FastifyContextConfig & { readonly gate: Gate };
}

declare module "fastify" {
  interface FastifyInstance {
    /** The single-method routes. Multi-method routes are only error stubs. */
    declared: Route[];
  }
}

/** Records each route's methods and path to distinguish 404 from 405, which Fastify's router cannot. */
export class RouteTable {
  readonly #routes: { readonly methods: readonly string[]; readonly path: RegExp }[] = [];

  add(methods: readonly string[], pattern: string): void {
    const segments = trimmed(pattern)
      .split("/")
      .map((step) =>
        step.startsWith(":") ? "[^/]+" : step === "*" ? ".*" : step.replaceAll(/[^\w-]/g, "\\$&"),
      );
    this.#routes.push({ methods, path: new RegExp(`^${segments.join("/")}$`) });
  }

  methodsOf(path: string): readonly string[] {
    const methods = this.#routes
      .filter((route) => route.path.test(trimmed(path)))
      .flatMap((route) => route.methods);
    return [...new Set(methods)].sort();
  }
}

/**
 * Records routes as they are registered, and rejects any without a `gate` or with another server's path. Adds HEAD to
 * GET routes (Node omits the body), avoiding the duplicate route that Fastify would create.
 */
export function collectRoutes(app: FastifyInstance, owns: (path: string) => boolean): RouteTable {
  const table = new RouteTable();
  app.decorate("declared", []);
  app.addHook("onRoute", (route) => {
    const { method, url, config, schema = {} } = route;
    const named = [route.method].flat();
    if (config?.gate === undefined) throw new Error(`${named.join(", ")} ${url} declares no gate`);
    if (!owns(url)) throw new Error(`${url} is a path of another server`);
    const methods = route.method === "GET" ? ["GET", "HEAD"] : named;
    route.method = methods;
    if (typeof method === "string") app.declared.push({ method, url, schema, config } as Route);
    if (config.isErrorStub !== true) table.add(methods, url);
  });
  return table;
}

function trimmed(path: string): string {
  return path.length > 1 && path.endsWith("/") ? path.slice(0, -1) : path;
}
