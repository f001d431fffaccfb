import type { FastifyContextConfig, FastifyInstance, FastifySchema } from "fastify";

import type { Gate } from "#agent/api/gate.ts";
import { OPERATOR_ROUTES } from "#agent/api/operators.ts";

/** What a route declares of itself. */
export interface Route {
  readonly method: string;
  readonly url: string;
  readonly schema: FastifySchema;
  readonly config: FastifyContextConfig & { readonly gate: Gate };
}

declare module "fastify" {
  interface FastifyInstance {
    /** Those with one method: the others only say that nothing is there. */
    declared: Route[];
  }
}

/**
 * Every route's method and path, to tell "no such path" from "no such method here". Fastify's router does not say which
 * methods a path would have.
 */
export class RouteTable {
  readonly #routes: { readonly methods: readonly string[]; readonly path: RegExp }[] = [];

  add(methods: readonly string[], pattern: string): void {
    const steps = trimmed(pattern)
      .split("/")
      .map((step) =>
        step.startsWith(":") ? "[^/]+" : step === "*" ? ".*" : step.replaceAll(/[^\w-]/g, "\\$&"),
      );
    this.#routes.push({ methods, path: new RegExp(`^${steps.join("/")}$`) });
  }

  /** The methods that a path has, each once, in alphabetical order; empty when there is no such path. */
  methodsOf(path: string): readonly string[] {
    const methods = this.#routes
      .filter((route) => route.path.test(trimmed(path)))
      .flatMap((route) => route.methods);
    return [...new Set(methods)].sort();
  }
}

/**
 * Fills a table from the routes that are registered from now on, and refuses those that declare no gate, or for whose paths this server is not asked. Whatever answers GET answers HEAD:
 * Node leaves the body out. Fastify would make a second route for it, with all that belongs to one.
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
    if (config.gate.auth === "write" && OPERATOR_ROUTES.has(`${named.join()} ${url}`))
      route.config = { ...config, gate: { ...config.gate, auth: "operate" } };
    if (typeof method === "string") app.declared.push({ method, url, schema, config: route.config } as Route);
    if (config.explains !== true) table.add(methods, url);
  });
  return table;
}

function trimmed(path: string): string {
  return path.length > 1 && path.endsWith("/") ? path.slice(0, -1) : path;
}
