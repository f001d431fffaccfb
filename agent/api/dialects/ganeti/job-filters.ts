import type { FastifyRequest } from "fastify";
import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { each, Integer, object, partial, returns, Text } from "#agent/api/openapi/operation.ts";
import { writeContext } from "#agent/api/http/caller-context.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { isMalformed } from "#shared/lib/ganeti-query-filter.ts";
import { epochMs } from "#shared/lib/time.ts";
import { JOBS_RUNNING_MAX } from "#shared/registry/limits.ts";
import { filtersInOrder } from "#shared/registry/queries/job-filters.ts";
import type { JobFilter } from "#shared/registry/records/job-filter.ts";

import { queryFlag } from "./url-query-params.ts";
import { badRequest } from "./errors.ts";
import { READ_FILTERS, WRITE } from "./route-access.ts";
import { wrongType, type OpcodeParams } from "./opcode-param-validation.ts";
import { defineRoutes } from "./register-route.ts";
import { returnsList } from "./operation-docs.ts";

const UUID = /^[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}$/;

const Predicate = Type.Tuple([Type.Enum(["jobid", "opcode", "reason"]), Type.Unknown()]);
const ReasonEntry = Type.Tuple([
  Type.String({ maxLength: 256 }),
  Type.String({ maxLength: 1024 }),
  Type.Number({ minimum: 0 }),
]);

/** Fields of a job filter rule. `reason_trail` is an alias of `reason`. */
const FILTER_FIELDS = {
  priority: Type.Integer({ minimum: 0 }),
  predicates: Type.Array(Predicate, { maxItems: 16 }),
  action: Type.Union([
    Type.Enum(["ACCEPT", "CONTINUE", "PAUSE", "REJECT"]),
    Type.Tuple([Type.Literal("RATE_LIMIT"), Type.Integer({ minimum: 1, maximum: JOBS_RUNNING_MAX })]),
  ]),
  reason: Type.Array(ReasonEntry, { maxItems: 16 }),
  reason_trail: Type.Array(ReasonEntry, { maxItems: 16 }),
};
type FilterBody = Partial<Static<ReturnType<typeof Type.Object<typeof FILTER_FIELDS>>>>;

export const FilterView = object({
  uuid: Text,
  ...each("watermark priority", Integer),
  predicates: FILTER_FIELDS.predicates,
  action: FILTER_FIELDS.action,
  reason_trail: FILTER_FIELDS.reason_trail,
});
export const FilterRule = { ...partial(FILTER_FIELDS), additionalProperties: false };

/** Job filter routes. Filter changes do not run as jobs, so a filter cannot block its own removal. */
export const filterRoutes = defineRoutes("Jobs", (route, { queries, commands }) => {
  const set = async (request: FastifyRequest, uuid: string): Promise<string> => {
    await commands.submit(
      { type: "job_filter.set", uuid, ...parseFilterBody(request.body) },
      writeContext(request),
    );
    return uuid;
  };

  route("GET /2/filters", READ_FILTERS)
    .describe("listFilters", "List filters", returnsList(FilterView))
    .handle((request) => {
      const filters = filtersInOrder(queries.registry);
      if (queryFlag(request, "bulk")) return filters.map(toFilter);
      return filters.map(({ uuid }) => ({ uuid, uri: `/2/filters/${uuid}` }));
    });
  route("GET /2/filters/:filter", READ_FILTERS)
    .describe("getFilter", "Get a filter", returns(FilterView))
    .handle((request) => {
      const found = queries.registry.jobFilters.get(uuidIn(request));
      if (found === undefined) throw new AppError("not_found", { what: `the filter ${uuidIn(request)}` });
      return toFilter(found);
    });
  route("POST /2/filters", WRITE)
    .describe("createFilter", "Create a filter and return its UUID", returns(Text, { body: FilterRule }))
    .handle((request) => set(request, crypto.randomUUID()));
  route("PUT /2/filters/:filter", WRITE)
    .describe("setFilter", "Replace or create a filter and return its UUID")
    .with(returns(Text, { body: FilterRule }))
    .handle((request) => {
      const uuid = uuidIn(request);
      if (!UUID.test(uuid)) throw badRequest("uuid", `'${uuid}' is not a valid lower-case UUID`);
      return set(request, uuid);
    });
  route("DELETE /2/filters/:filter", WRITE)
    .describe("deleteFilter", "Delete a filter", returns(Type.Null()))
    .handle(async (request) => {
      await commands.submit({ type: "job_filter.delete", uuid: uuidIn(request) }, writeContext(request));
      return null;
    });
});

export function toFilter({ watermark, priority, predicates, action, most, reason, uuid }: JobFilter) {
  return {
    watermark,
    priority,
    predicates: predicates.map(({ of, is }) => [of, normalizeOperators(is)]),
    action: action === "limit" ? ["RATE_LIMIT", most] : action.toUpperCase(),
    reason_trail: reason.map(({ source, text, at }) => [source, text, at * 1_000_000]),
    uuid,
  };
}

/** Rewrites the operator `=` as `==`, as Ganeti does in responses. */
function normalizeOperators(filter: unknown): unknown {
  if (!Array.isArray(filter)) return filter;
  const [operator, ...rest] = filter as readonly unknown[];
  return [operator === "=" ? "==" : operator, ...rest.map(normalizeOperators)];
}

function parseFilterBody(body: unknown) {
  if (typeof body !== "object" || body === null || Array.isArray(body)) throw wrongType(body, "dict");
  for (const [key, value] of Object.entries(body as OpcodeParams)) {
    const schema = Object.hasOwn(FILTER_FIELDS, key)
      ? FILTER_FIELDS[key as keyof typeof FILTER_FIELDS]
      : undefined;
    if (schema === undefined)
      throw badRequest(key, `Invalid body parameters: filter rule doesn't support the parameter '${key}'`);
    if (!Value.Check(schema, value))
      throw badRequest(key, `Invalid body parameters: '${key}' has an invalid value`);
  }
  const { priority = 0, predicates = [], action = "CONTINUE", reason, reason_trail } = body as FilterBody;
  if (predicates.some(([, filter]) => isMalformed(filter)))
    throw badRequest("predicates", "Unknown filter operand or pattern");
  const [name, most] = typeof action === "string" ? [action, undefined] : action;
  const trail = reason ?? reason_trail ?? [];
  const now = epochMs(Date.now());
  return {
    priority,
    predicates: predicates.map(([of, is]) => ({ of, is })),
    action: ACTIONS[name],
    ...(most === undefined ? {} : { most }),
    reason: [
      ...trail.map(([source, text, atNs]) => ({ source, text, at: epochMs(Math.floor(atNs / 1_000_000)) })),
      { source: "gnt:library:rlib2:filters", text: "", at: now },
    ].slice(-16),
  };
}

const ACTIONS = {
  ACCEPT: "accept",
  CONTINUE: "continue",
  PAUSE: "pause",
  REJECT: "reject",
  RATE_LIMIT: "limit",
} as const;

function uuidIn({ params }: FastifyRequest): string {
  return (params as { readonly filter: string }).filter;
}
