import type { TypeBoxTypeProvider } from "@fastify/type-provider-typebox";
import type * as Fastify from "fastify";

import type { Operation, OperationDetails } from "#agent/api/openapi/operation.ts";
import type { ParamNames } from "#shared/contract/native-request.ts";

declare module "fastify" {
  interface FastifyContextConfig {
    operation?: Operation;
  }
}

/** A method and a path, such as `GET /groups/:name`. */
export type Endpoint = `${"GET" | "POST" | "PUT" | "PATCH" | "DELETE"} ${string}`;

export type RouteConfig = Fastify.FastifyContextConfig & { readonly bodyLimit?: number };

export interface RouteBuilder<Handler, Details = OperationDetails> {
  describe(id: string, summary: string, details?: Details): DescribedRoute<Handler, Details>;
}

interface DescribedRoute<Handler, Details> {
  /** Adds OpenAPI details to the route, replacing those of the same name. */
  with(details: Details): this;
  /** Adds a longer explanation to the route's documentation, in CommonMark. */
  about(text: string): this;
  /** Registers the route. */
  handle(handler: Handler): void;
}

/** A handler typed by its route's schema. Without a `params` schema, the path's parameters are strings. */
export type RouteHandler<Path, Schema extends Fastify.FastifySchema> = Fastify.RouteHandlerMethod<
  Fastify.RawServerDefault,
  Fastify.RawRequestDefaultExpression,
  Fastify.RawReplyDefaultExpression,
  { Params: Schema extends { params: object } ? unknown : Record<ParamNames<Path>, string> },
  unknown,
  Schema,
  TypeBoxTypeProvider
>;

/**
 * Begins a route declaration. `config` has the access rule. Fastify validates requests and filters responses by
 * `schema`; what the returned builder takes is only documentation.
 */
export type DeclareRoute = <Path extends Endpoint, Schema extends Fastify.FastifySchema>(
  endpoint: Path,
  config: RouteConfig,
  schema?: Schema,
) => RouteBuilder<RouteHandler<Path, Schema>>;

/** Creates a plugin whose routes belong to one chapter of the API's OpenAPI document. */
export function routePlugin<Deps>(
  chapter: string,
  declare: (route: DeclareRoute, deps: Deps, app: Fastify.FastifyInstance) => void,
) {
  return async (app: Fastify.FastifyInstance, deps: Deps) => declare(routesIn(app, chapter), deps, app);
}

export function routesIn(app: Fastify.FastifyInstance, chapter: string): DeclareRoute {
  return (endpoint, { bodyLimit, ...config }, schema) =>
    routeBuilder((handler, id, summary, details) => {
      const [method = "", url = ""] = endpoint.split(" ");
      const options: Fastify.RouteOptions = {
        method,
        url,
        config: { ...config, operation: { ...details, id, summary, chapter } },
        ...(schema && { schema }),
        ...(bodyLimit !== undefined && { bodyLimit }),
        handler: handler as Fastify.RouteHandlerMethod,
      };
      app.route(options);
    });
}

export function routeBuilder<Handler, Details extends OperationDetails>(
  register: (handler: Handler, id: string, summary: string, details?: Details) => void,
): RouteBuilder<Handler, Details> {
  const describe = (id: string, summary: string, details?: Details): DescribedRoute<Handler, Details> => ({
    with: (more) => describe(id, summary, { ...details, ...more }),
    about: (about) => describe(id, summary, { ...details, about } as Details),
    handle: (handler) => register(handler, id, summary, details),
  });
  return { describe };
}

/** Wraps a route builder so that it takes another kind of handler. */
export function mapHandler<Outer, Inner, Details extends OperationDetails>(
  builder: RouteBuilder<Inner, Details>,
  wrap: (handler: Outer) => Inner,
): RouteBuilder<Outer, Details> {
  return routeBuilder((handler, ...operation) => builder.describe(...operation).handle(wrap(handler)));
}
