import type { Route } from "#agent/api/http/route-table.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

import {
  accessOf,
  COMMON_TEXT,
  HEADERS,
  headersOf,
  hasEtag,
  SECURITY_SCHEMES,
  securityOf,
  PARAMETERS,
  parametersOf,
  ERROR_RESPONSES,
  errorStatusesOf,
} from "./shared-components.ts";
import type { ApiDescription } from "./api-description-types.ts";
import type { Operation, OperationDetails, ResponseDoc } from "./operation.ts";
import { mapValues, SchemaConverter, type Json } from "./schema-converter.ts";
import { isRecord } from "#shared/lib/json.ts";

const JSON_MEDIA = "application/json";
/** The OpenAPI tag for routes without a description or a known chapter. */
const FALLBACK_CHAPTER = "More";
const STATUS_DESCRIPTIONS: Readonly<Record<string, string>> = {
  201: "Created.",
  202: "Accepted: the work continues in the background.",
  204: "Done.",
};

export interface Document {
  readonly openapi: string;
  readonly info: Json & { readonly title: string; readonly version: string; readonly description: string };
  readonly servers: readonly Json[];
  readonly tags: readonly { readonly name: string; readonly description: string }[];
  /** OpenAPI operations by URL path and HTTP method. */
  readonly paths: Readonly<Record<string, Readonly<Record<string, Json>>>>;
  readonly components: Readonly<Record<string, Readonly<Record<string, Json>>>>;
}

/** Returns a route's OpenAPI path template, or null if the route is hidden. */
export function templateOf({ pathOf }: ApiDescription, { method, url, config }: Route): string | null {
  const path = pathOf === undefined ? url : pathOf(method, url);
  return config.isErrorStub === true || path === null ? null : templated(path);
}

function templated(path: string): string {
  return path.replaceAll(/:(\w+)/g, "{$1}").replace(/\*$/, "{path}");
}

/** Builds an API's OpenAPI 3.1 document from its registered routes. */
export function documentOf(description: ApiDescription, routes: readonly Route[]): Document {
  const { title, about, base, chapters, named, error } = description;
  const writer = new OperationWriter(description, new SchemaConverter({ ...named, Refusal: error }));
  const paths: Record<string, Record<string, Json>> = {};
  const tags = new Map<string, string>();
  const byChapter = Map.groupBy(routes, ({ config: { operation } }) =>
    operation !== undefined && operation.chapter in chapters ? operation.chapter : FALLBACK_CHAPTER,
  );
  for (const [chapter, text] of Object.entries({ ...chapters, [FALLBACK_CHAPTER]: "Other operations." })) {
    for (const route of byChapter.get(chapter) ?? []) {
      const path = templateOf(description, route);
      const method = route.method.toLowerCase();
      // Of several aliases of a route, only the first is documented.
      if (path === null || paths[path]?.[method] !== undefined) continue;
      const operation = route.config.operation ?? defaultOperation(route.method, path.replace(base, ""));
      (paths[path] ??= {})[method] = { tags: [chapter], ...writer.operation(route, path, operation) };
      tags.set(chapter, text);
    }
  }
  return {
    openapi: "3.1.0",
    info: {
      title,
      version: SOFTWARE_VERSION,
      description: `${about}\n\n${COMMON_TEXT}`,
      license: { name: "Apache-2.0", identifier: "Apache-2.0" },
    },
    servers: [
      { url: "/", description: "The agent that serves this document, or any other agent in its cluster." },
    ],
    tags: [...tags].map(([name, text]) => ({ name, description: text })),
    paths,
    components: writer.components(),
  };
}

/** Derives an operation id: `GET /instances/{name}/logs` becomes `getInstancesByNameLogs`. */
function defaultOperation(method: string, path: string): Operation {
  const words = path.replaceAll("{", "by-").match(/[a-z\d]+/gi) ?? [];
  const id = words.map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join("");
  return { id: `${method.toLowerCase()}${id}`, summary: `${method} ${path}`, chapter: FALLBACK_CHAPTER };
}

/** Builds OpenAPI operations and collects the components they reference. */
class OperationWriter {
  readonly #description: ApiDescription;
  readonly #schemas: SchemaConverter;
  readonly #shared: Record<string, Record<string, Json>> = {};

  constructor(description: ApiDescription, schemas: SchemaConverter) {
    this.#description = description;
    this.#schemas = schemas;
  }

  components(): Document["components"] {
    return { ...this.#shared, schemas: this.#schemas.components };
  }

  operation(route: Route, path: string, { id: operationId, summary, ...details }: Operation): Json {
    const security = securityOf(route);
    for (const [name, login] of Object.entries(SECURITY_SCHEMES))
      if (security.some((one) => name in one)) this.#refer("securitySchemes", name, login);
    const body = details.body ?? route.schema.body;
    return {
      operationId,
      summary,
      description: [details.about ?? [], accessOf(route.config.gate)].flat().join("\n\n"),
      security,
      parameters: this.#parameters(route, path, details),
      ...(isRecord(body) && { requestBody: this.#body(body) }),
      responses: { ...this.#errorResponses(route), ...this.#responses(route, details) },
    };
  }

  #refer(kind: string, name: string, component: Json): Json {
    (this.#shared[kind] ??= {})[name] = component;
    return { $ref: `#/components/${kind}/${name}` };
  }

  #parameters(route: Route, path: string, details: OperationDetails): readonly Json[] {
    const { params, querystring, headers } = route.schema;
    const { needs = [] } = details;
    const one = (location: string, name: string, given: unknown, required: boolean, means?: string): Json => {
      const { description = means, ...schema } = this.#schemas.of(given);
      return { name, in: location, required, ...(description !== undefined && { description }), schema };
    };
    const all = (location: string, declared: unknown, documented: Json = {}): Json[] =>
      Object.entries({ ...partOf(declared, "properties"), ...documented }).map(([name, schema]) => {
        const isNeeded = [...needs, ...Object.values(partOf(declared, "required"))].includes(name);
        return one(location, name, schema, isNeeded);
      });
    const pathParams = [...path.matchAll(/\{(\w+)\}/g)].map(([, name = ""]) => {
      const means = details.pathParams?.[name] ?? this.#description.pathParams[name];
      return one("path", name, partOf(params, "properties")[name] ?? { type: "string" }, true, means);
    });
    const always = route.config.gate.auth === "open" || route.config.dialect === "identity";
    const own = [
      ...pathParams,
      ...all("query", querystring, details.query),
      ...all("header", headers, { ...(!always && this.#description.headers), ...details.headers }),
    ];
    const common = parametersOf(route).filter((name) => !own.some((known) => known["name"] === name));
    return [...own, ...common.map((name) => this.#refer("parameters", name, PARAMETERS[name]))];
  }

  #body(schema: Json): Json {
    const all: readonly unknown[] = Array.isArray(schema["anyOf"]) ? schema["anyOf"] : [schema];
    const some = all.filter((one) => !isNullSchema(one));
    const converted = this.#schemas.of(some.length === 1 ? some[0] : { ...schema, anyOf: some });
    return { required: some.length === all.length, content: { [JSON_MEDIA]: { schema: converted } } };
  }

  #responses(route: Route, details: OperationDetails): Json {
    const declared = mapValues(partOf(route.schema, "response"), (body): ResponseDoc => {
      return isRecord(body) && !isNullSchema(body) ? { body } : {};
    });
    const known = { ...declared, ...details.responses };
    const responses = Object.keys(known).length > 0 ? known : { "2XX": { media: "*/*", body: {} } };
    const common = headersOf(route).map((name) => [name, this.#refer("headers", name, HEADERS[name])]);
    const written = mapValues<ResponseDoc, Json>(
      responses,
      ({ means, body, media, headers = {} }, status) => ({
        description:
          means ?? STATUS_DESCRIPTIONS[status] ?? (body === undefined ? "Done; no body." : "Success."),
        headers: {
          ...(Object.fromEntries(common) as Json),
          ...mapValues(headers, (description) => ({ description, schema: { type: "string" } })),
        },
        ...(body !== undefined && { content: { [media ?? JSON_MEDIA]: { schema: this.#schemas.of(body) } } }),
      }),
    );
    const isCached = route.method === "GET" && hasEtag(route.config);
    return { ...written, ...(isCached && { 304: { description: "Unchanged since `If-None-Match`." } }) };
  }

  #errorResponses(route: Route): Json {
    const content = { [JSON_MEDIA]: { schema: this.#schemas.of(this.#description.error) } };
    const all = errorStatusesOf(route).map((status) => {
      const [name, description] = ERROR_RESPONSES[status];
      const headers = (status === 429 || status === 503) && {
        headers: { "Retry-After": this.#refer("headers", "Retry-After", HEADERS["Retry-After"]) },
      };
      return [status, this.#refer("responses", name, { description, ...headers, content })] as const;
    });
    return Object.fromEntries(all);
  }
}

function partOf(holder: unknown, key: string): Json {
  return ((isRecord(holder) ? holder[key] : undefined) ?? {}) as Json;
}

function isNullSchema(schema: unknown): boolean {
  return isRecord(schema) && schema["type"] === "null";
}
