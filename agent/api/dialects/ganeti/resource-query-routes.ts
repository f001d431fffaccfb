import type { FastifyRequest } from "fastify";
import { Type } from "typebox";

import {
  described,
  each,
  Integer,
  object,
  orNull,
  partial,
  returns,
  Text,
  Texts,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { canSeeSecrets } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { QUERY_COMPARISONS_MAX } from "#shared/lib/limits.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { filterBudget, FilterError, isMalformed, matcherOf } from "#shared/lib/ganeti-query-filter.ts";

import { splitCommaList, queryValue } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { READ_PRIVILEGED, READ } from "./route-access.ts";
import type { Field, Resource, Row } from "./resource-query-types.ts";
import { RESOURCES } from "./resource-query-fields.ts";
import { defineRoutes } from "./register-route.ts";

/** Maximum fields per query. Ganeti has 292 instance fields, and some clients request them all. */
const FIELDS_MAX = 1024;
/** How often a query may name one field. Each repeat of a large field multiplies the response. */
const REPEATS_MAX = 8;

/** Ganeti's per-value result status (`RS_NORMAL` and so on). */
const STATUS = { known: 0, noSuchField: 1, noData: 2, offline: 4 } as const;

export const FieldView = object(each("name title kind doc", Text));
export const QueryResult = object({
  fields: Type.Array(FieldView),
  data: described(
    Type.Array(Type.Array(Type.Tuple([Integer, Type.Unknown()]))),
    "One row per object, with a `[status, value]` pair per field. Status: 0 value known, 1 no such field, 2 no data, 4 offline.",
  ),
});
const FIELD_NAMES = { fields: described(Text, "Comma-separated field names.") };

/** Filtered queries on any resource type, such as `/2/query/node?fields=name,role`. */
export const queryRoutes = defineRoutes("Cluster", (route, { queries }) => {
  route("GET /2/query/:resource", READ_PRIVILEGED)
    .describe("query", "Query fields of all objects of a resource type")
    .with(returns(QueryResult, { query: FIELD_NAMES, needs: ["fields"] }))
    .handle((request) => runQuery(queries, request, parseFieldNames(queryValue(request, "fields")), null));

  route("PUT /2/query/:resource", READ_PRIVILEGED)
    .describe("queryFiltered", "Query fields of the objects that match a filter")
    .with(
      returns(QueryResult, {
        query: FIELD_NAMES,
        body: orNull(
          partial({
            fields: Texts,
            qfilter: described(
              orNull(Type.Array(Type.Unknown())),
              'Such as `["&", ["=", "pnode", "a"], ["?", "oper_state"]]`.',
            ),
          }),
        ),
      }),
    )
    .handle((request) => {
      const body = (request.body ?? {}) as Readonly<Record<string, unknown>>;
      const names = body["fields"] ?? queryValue(request, "fields");
      return runQuery(queries, request, parseFieldNames(names), body["qfilter"] ?? body["filter"]);
    });

  route("GET /2/query/:resource/fields", READ)
    .describe("listFields", "List the fields of a resource type")
    .with(returns(object({ fields: Type.Array(FieldView) }), { query: FIELD_NAMES }))
    .handle((request) => {
      const { fields } = resourceIn(request);
      const names = queryValue(request, "fields");
      if (names === undefined) return { fields: fields.toSorted((a, b) => byText(a.name, b.name)) };
      return { fields: parseFieldNames(names).map((name) => fieldOf(fields, name)) };
    });
});

function runQuery(queries: Queries, request: FastifyRequest, names: readonly string[], filter: unknown) {
  const { fields, rows } = resourceIn(request);
  const known = new Set(fields.map(({ name }) => name));
  try {
    if (isMalformed(filter)) throw new FilterError("Unknown filter operand or pattern");
    const matches = matcherOf(filter, known, filterBudget(QUERY_COMPARISONS_MAX));
    const requested = new Set([...names, ...stringsOf(filter)]);
    const found = rows(queries, requested, canSeeSecrets(request)).filter((row) =>
      matches((field) => row[field]),
    );
    return {
      data: found.map((row) => names.map((name) => valueIn(row, name, known))),
      fields: names.map((name) => fieldOf(fields, name)),
    };
  } catch (error) {
    if (error instanceof FilterError) throw badRequest("qfilter", `Can't read the filter: ${error.message}`);
    throw error;
  }
}

/** Returns every string in a filter, which includes its field names. */
function stringsOf(filter: unknown): readonly string[] {
  if (typeof filter === "string") return [filter];
  return Array.isArray(filter) ? filter.flatMap(stringsOf) : [];
}

function valueIn(
  row: Row,
  name: string,
  known: ReadonlySet<string>,
): readonly [status: number, value: unknown] {
  if (!known.has(name)) return [STATUS.noSuchField, null];
  const value = row[name] ?? null;
  if (value !== null) return [STATUS.known, value];
  return [row["offline"] === true ? STATUS.offline : STATUS.noData, null];
}

function fieldOf(fields: readonly Field[], name: string): Field {
  const known = fields.find((field) => field.name === name);
  return known ?? { name, title: name, kind: "unknown", doc: `Unknown field '${name}'` };
}

function resourceIn({ params }: FastifyRequest): Resource {
  const { resource: name } = params as { readonly resource: string };
  const found = Object.hasOwn(RESOURCES, name) ? RESOURCES[name] : undefined;
  if (found === undefined) throw new AppError("not_found", { what: `the resource ${name}` });
  return found;
}

function parseFieldNames(names: unknown): readonly string[] {
  if (names === undefined) throw badRequest("fields", "Missing 'fields' query argument");
  const list = typeof names === "string" ? splitCommaList(names) : names;
  const isList = Array.isArray(list) && list.every((name) => typeof name === "string");
  if (!isList) throw badRequest("fields", "The 'fields' parameter should be a list");
  if (list.length > FIELDS_MAX) throw badRequest("fields", `At most ${FIELDS_MAX} fields can be requested`);
  for (const [name, { length }] of Map.groupBy(list, (one) => one))
    if (length > REPEATS_MAX)
      throw badRequest("fields", `'${name}' is named more than ${REPEATS_MAX} times; name it once`);
  return list;
}
