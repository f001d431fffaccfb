import { acceptsAuthToken, type Gate } from "#agent/api/http/access-control.ts";
import type { Route } from "#agent/api/http/route-table.ts";

import type { Json } from "./schema-converter.ts";

// OpenAPI components shared by all APIs. A route's `gate` and `shows` config determine which apply.

export const COMMON_TEXT = `Every agent answers for the whole cluster. Reads come from its own copy of the registry, also without a majority; writes are answered once a majority holds them.

Bodies are JSON in UTF-8, at most 1 MiB. Answers may get more fields in later versions: ignore those you do not know. Every GET can be asked with HEAD. Every answer has an \`X-Request-Id\`, yours if you sent one.

Operations list their usual refusals. Rarer ones have the same body: 413 for a request that is too large, 500 for a defect, 502 when another agent failed, 507 or 503 for a full disk.

Callers on the agent's unix socket are administrators and send no login.`;

export const SECURITY_SCHEMES = {
  basic: { type: "http", scheme: "basic", description: "Name and password of a user of the cluster." },
  token: {
    type: "http",
    scheme: "bearer",
    description: "A login token of `POST /muster/v1/login-tokens`, which stands for its user.",
  },
  openstackToken: {
    type: "apiKey",
    in: "header",
    name: "X-Auth-Token",
    description:
      "A token of `POST /v3/auth/tokens`, which hosts with the setting `openstack.identity` serve.",
  },
};

export function securityOf({ config: { gate, dialect } }: Route): readonly Json[] {
  if (gate.auth === "open" || gate.callers === "socket") return [];
  return [
    { basic: [] },
    { token: [] },
    ...(acceptsAuthToken(dialect) ? [{ openstackToken: [] }] : []),
    ...(gate.auth === "once_member" ? [{}] : []),
  ];
}

const AUDIENCES: Readonly<Record<Gate["auth"], string>> = {
  open: "anybody, without a login",
  once_member: "anybody while this host is in no cluster, then any user",
  read: "any user",
  ask: "any user of the cluster",
  operate: "operators and administrators",
  write: "administrators",
};

/** Describes a route's access requirements in prose. */
export function accessOf({ auth, callers, before, needs, confirmsLogin }: Gate): string {
  const who = {
    socket: "callers on the unix socket only",
    bootstrap:
      "callers on this host or in `bootstrap.allow_from` while it is in no cluster, then administrators",
    any: AUDIENCES[auth],
  }[callers ?? "any"];
  const when = needs === "quorum" || confirmsLogin ? " Needs a majority." : "";
  return `For ${who}.${when || (before === "member" ? " Needs a cluster." : "")}`;
}

const text = { type: "string" };
const index = { type: "integer", minimum: 0 };
const parameter = (location: string, name: string, schema: Json, description: string) => ({
  name,
  in: location,
  description,
  schema,
});

export const PARAMETERS = {
  consistency: parameter(
    "query",
    "consistency",
    { ...text, enum: ["default", "stale", "linearizable"] },
    "`linearizable` shows all that was committed anywhere before the request, and needs a majority.",
  ),
  min_index: parameter(
    "query",
    "min_index",
    index,
    "Waits until this agent has applied that index: pass the `X-Muster-Index` of a write to read it through another agent.",
  ),
  index: parameter(
    "query",
    "index",
    index,
    "A blocking read: waits for a change after that index. Pass the `X-Muster-Index` of the answer before.",
  ),
  wait: parameter(
    "query",
    "wait",
    text,
    "How long `min_index` (default `5s`) or `index` (default `5m`) waits, such as `500ms` or `30s`; at most `10m`.",
  ),
  "If-None-Match": parameter(
    "header",
    "If-None-Match",
    text,
    "The `ETag` of an earlier answer: 304 while nothing has changed.",
  ),
  "If-Match": parameter(
    "header",
    "If-Match",
    text,
    "The `ETag` that a GET of the target gave: 412 if it has changed since, 400 where the target has no version.",
  ),
  "Idempotency-Key": parameter(
    "header",
    "Idempotency-Key",
    { ...text, minLength: 1, maxLength: 128 },
    "A write that is repeated with the same key within an hour, through any agent, takes effect once. Not with a new password or login token.",
  ),
};

const IF_MATCH_DIALECTS: ReadonlySet<unknown> = new Set(["native", "redis", "orchestrator"]);

export function parametersOf({ method, config }: Route): readonly (keyof typeof PARAMETERS)[] {
  const { gate, shows, dialect } = config;
  if (method !== "GET") {
    if (gate.needs !== "quorum" || dialect === "identity") return [];
    return IF_MATCH_DIALECTS.has(dialect) ? ["Idempotency-Key", "If-Match"] : ["Idempotency-Key"];
  }
  if (shows === undefined) return gate.before === "member" ? ["consistency", "min_index", "wait"] : [];
  return [
    "consistency",
    "min_index",
    "index",
    "wait",
    ...(hasEtag(config) ? ["If-None-Match" as const] : []),
  ];
}

export function hasEtag({ shows }: Route["config"]): boolean {
  return shows !== undefined && !("hasLiveData" in shows);
}

export const HEADERS = {
  "X-Muster-Index": {
    description: "The index of the log that a read shows at least, or from which on a write can be read.",
    schema: index,
  },
  "X-Muster-Leader": { description: "The name of the host that leads, if one is known.", schema: text },
  "X-Muster-Age-Ms": {
    description: "How long ago this agent last knew that it had all that was committed.",
    schema: index,
  },
  ETag: { description: "The version of what is shown.", schema: text },
  "Retry-After": { description: "Seconds after which to try again.", schema: index },
};

export function headersOf({ method, config }: Route): readonly (keyof typeof HEADERS)[] {
  if (config.gate.before !== "member" && config.shows === undefined) return [];
  if (method !== "GET") return ["X-Muster-Index"];
  return [
    "X-Muster-Index",
    "X-Muster-Leader",
    "X-Muster-Age-Ms",
    ...(hasEtag(config) ? ["ETag" as const] : []),
  ];
}

export const ERROR_RESPONSES = {
  400: ["BadRequest", "A value is missing or wrong."],
  401: ["Unauthorized", "The login is missing or wrong."],
  403: ["Forbidden", "This caller may not do that."],
  404: ["NotFound", "What the request names does not exist."],
  406: [
    "NotAcceptable",
    "The request is well-formed and cannot be done, or asks for an unknown microversion.",
  ],
  409: ["Conflict", "The name is taken, the object is in use, or the present state stands against it."],
  412: ["PreconditionFailed", "The target has changed since the version in `If-Match`."],
  422: ["KeyReused", "The `Idempotency-Key` was used for another request."],
  429: ["TooManyAttempts", "Too many wrong logins have come from this address, or for this user."],
  503: ["Unavailable", "No cluster, no majority, or too much load. Nothing was changed: try again."],
  504: [
    "OutcomeUnknown",
    "The write may or may not have taken effect. Repeat it with its `Idempotency-Key`, or look first.",
  ],
} as const;

export function errorStatusesOf(route: Route): readonly (keyof typeof ERROR_RESPONSES)[] {
  const { gate, dialect } = route.config;
  const takes = parametersOf(route);
  const applies = {
    400: true,
    401: securityOf(route).length > 0,
    403: gate.auth !== "open",
    404: /[:*]/.test(route.url) || route.method !== "GET",
    406: dialect === "redis" ? route.method !== "GET" : dialect === "cinder" || dialect === "senlin",
    409: route.method !== "GET",
    412: takes.includes("If-Match"),
    422: takes.includes("Idempotency-Key"),
    429: securityOf(route).length > 0,
    503: gate.before === "member",
    504: route.method !== "GET" && gate.needs === "quorum",
  };
  return (Object.keys(applies).map(Number) as (keyof typeof applies)[]).filter((status) => applies[status]);
}
