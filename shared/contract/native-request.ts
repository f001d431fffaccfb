import type { Static, TSchema } from "typebox";

import type { NativeEndpoint, NativeRoutes } from "./native-routes.ts";

// Builds typed requests from the table of native routes. The import is type-only, so the dashboard bundles no schema.

export const NATIVE_PREFIX = "/muster/v1";

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";

/** A request to any of the agent's APIs. */
export interface ApiRequest {
  readonly method: Method;
  /** The absolute path, with its query. */
  readonly path: string;
  readonly body?: unknown;
}

export interface NativeRequest<E extends NativeEndpoint> extends ApiRequest {
  readonly endpoint: E;
}

export type ParamNames<Path> = Path extends `${infer Head}/${infer Tail}`
  ? ParamNames<Head> | ParamNames<Tail>
  : Path extends `:${infer Name}`
    ? Name
    : Extract<Path, "*">;

/** A value before serialization, which drops undefined fields. */
type Unserialized<T> = T extends object
  ? { readonly [K in keyof T]: Unserialized<T[K]> | (undefined extends T[K] ? undefined : never) }
  : T;

type PartOf<E extends NativeEndpoint, Part extends string, Otherwise> =
  NativeRoutes[E] extends Record<Part, infer Schema extends TSchema>
    ? Unserialized<Static<Schema>>
    : Otherwise;

export type BodyOf<E extends NativeEndpoint> = PartOf<E, "body", undefined>;

/** Options of reads, which the server takes from the query before the route validates it. */
interface ReadQuery {
  readonly consistency?: "linearizable" | undefined;
  readonly index?: number;
  readonly wait?: string;
}

export type QueryOf<E extends NativeEndpoint> = PartOf<
  E,
  "querystring",
  E extends `GET ${string}` ? ReadQuery : never
>;

/** The path's parameters by name, `query` and `body`. */
type Input<E extends NativeEndpoint> = Readonly<Record<ParamNames<E>, string | number>> & {
  readonly query?: QueryOf<E>;
} & (Extract<BodyOf<E>, null | undefined> extends never
    ? { readonly body: BodyOf<E> }
    : { readonly body?: BodyOf<E> });

/** The input can be omitted if all its fields are optional. */
export type InputArgs<E extends NativeEndpoint> =
  {} extends Input<E> ? [input?: Input<E>] : [input: Input<E>];

/** The body of a successful response. */
export type ResponseOf<E extends NativeEndpoint> = E extends unknown
  ? NativeRoutes[E] extends { response: infer ByStatus extends Record<number, TSchema> }
    ? Static<ByStatus[keyof ByStatus & (200 | 201 | 202 | 204)]>
    : null
  : never;

/** The routes whose response has the given fields. */
export type EndpointReturning<Fields> = {
  [E in NativeEndpoint]: ResponseOf<E> extends Fields ? E : never;
}[NativeEndpoint];

export function nativeRequest<E extends NativeEndpoint>(
  endpoint: E,
  ...input: InputArgs<E>
): NativeRequest<E> {
  const {
    query = {},
    body,
    ...params
  } = (input[0] ?? {}) as { readonly query?: object; readonly body?: unknown };
  const [method, pattern] = endpoint.split(" ") as [Method, string];
  const path = pattern.replaceAll(/:(\w+)/g, (_, name: string) =>
    encodeURIComponent(Reflect.get(params, name) as string | number),
  );
  const search = Object.entries(query)
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`))
    .join("&");
  return { endpoint, method, path: `${NATIVE_PREFIX}${path}${search && `?${search}`}`, body };
}

/** Adds `force=true` to a request if the user has accepted what it loses. */
export function forcedIf<R extends Pick<ApiRequest, "path">>(isAccepted: boolean, request: R): R {
  const { path } = request;
  return isAccepted ? { ...request, path: `${path}${path.includes("?") ? "&" : "?"}force=true` } : request;
}
