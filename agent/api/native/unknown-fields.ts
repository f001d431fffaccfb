import type { FastifyInstance } from "fastify";

import { NATIVE_PREFIX } from "#shared/contract/native-request.ts";

/** The keywords of JSON Schema through which a request's schema describes objects. */
interface Schema {
  readonly properties?: Schemas;
  readonly patternProperties?: Schemas;
  readonly additionalProperties?: Schema | boolean;
  readonly items?: Schema;
  readonly anyOf?: readonly Schema[];
}

type Schemas = Readonly<Record<string, Schema>>;

/** Every read takes these, although only some reads block. The other read options are removed before validation. */
const READ_QUERY = closed({ properties: { index: {}, wait: {} } });
/** Every write takes `force`, so that a client need not know which ones can lose data. */
const WRITE_QUERY = closed({ properties: { force: {} } });
const NO_BODY = closed({ properties: {} });

/** The dashboard's page and files, to whose links browsers and mail programs add parameters. */
const DASHBOARD = `${NATIVE_PREFIX}/dashboard`;

/** Makes the routes that are registered afterwards refuse the body and query fields that their schemas lack. */
export function refuseUnknownFields(app: FastifyInstance): void {
  app.addHook("onRoute", (route) => {
    if (route.url.startsWith(DASHBOARD)) return;
    const { body, querystring: query } = (route.schema ?? {}) as Partial<Schemas>;
    const isRead = [route.method].flat().includes("GET");
    const common = isRead ? READ_QUERY : WRITE_QUERY;
    route.schema = {
      ...route.schema,
      querystring: query
        ? closed({ ...query, properties: { ...common.properties, ...query.properties } })
        : common,
      ...(!isRead && !route.config?.takesBytes && { body: body ? closed(body) : NO_BODY }),
    };
  });
}

/** Returns a copy in which objects at any depth have only their listed fields. Maps, such as `env`, keep any keys. */
function closed(schema: Schema): Schema {
  const { properties, patternProperties, items, anyOf } = schema;
  return {
    ...(properties && { additionalProperties: false }),
    ...schema,
    ...(properties && { properties: eachClosed(properties) }),
    ...(patternProperties && { patternProperties: eachClosed(patternProperties) }),
    ...(items && { items: closed(items) }),
    ...(anyOf && { anyOf: anyOf.map(closed) }),
  };
}

function eachClosed(schemas: Schemas): Schemas {
  return Object.fromEntries(Object.entries(schemas).map(([name, schema]) => [name, closed(schema)]));
}
