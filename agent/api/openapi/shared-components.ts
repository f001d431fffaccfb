import { acceptsAuthToken, type Gate } from "#agent/api/http/access-control.ts";
import type { Route } from "#agent/api/http/route-table.ts";

import type { Json } from "./schema-converter.ts";
import { RISKS } from "#agent/api/http/destructive-routes.ts";

// OpenAPI components shared by all APIs. A route's `gate` and `shows` config determine which apply.

export const COMMON_TEXT = `Every agent serves requests for the whole cluster. Reads come from the agent's own copy of the registry and work without quorum. Writes are acknowledged once a quorum of voters has stored them.

Bodies are JSON in UTF-8, at most 1 MiB. Later versions may add fields to responses, so ignore unknown fields. Every GET path also supports HEAD. Every response has an \`X-Request-Id\` header, which echoes yours if you sent one.

Each operation lists its common errors. Other errors use the same body format: 413 for a request that is too large, 500 for an internal error, 502 when another agent failed, 507 or 503 for a full disk.

Callers on the agent's unix socket are administrators and need no credentials.`;

export const SECURITY_SCHEMES = {
  basic: { type: "http", scheme: "basic", description: "Name and password of a user of the cluster." },
  token: {
    type: "http",
    scheme: "bearer",
    description: "A login token from `POST /muster/v1/login-tokens`, which authenticates as its user.",
  },
  openstackToken: {
    type: "apiKey",
    in: "header",
    name: "X-Auth-Token",
    description:
      "A token from `POST /v3/auth/tokens`, which is available on hosts with the setting `openstack.identity`.",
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
  open: "any caller, without credentials",
  once_member: "any caller until this host is in a cluster, then to any user",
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
      "this host's root, the agent's user, the group `muster` and callers in `bootstrap.allow_from` until the host is in a cluster, then to administrators",
    any: AUDIENCES[auth],
  }[callers ?? "any"];
  const when = needs === "quorum" || confirmsLogin ? " Requires quorum." : "";
  return `Available to ${who}.${when || (before === "member" ? " The host must be in a cluster." : "")}`;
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
    "A `linearizable` read reflects every write committed before the request, and requires quorum.",
  ),
  min_index: parameter(
    "query",
    "min_index",
    index,
    "Waits until this agent has applied the given log index. Pass the `X-Muster-Index` of a write to read that write through another agent.",
  ),
  index: parameter(
    "query",
    "index",
    index,
    "A blocking read: waits for a change after the given log index. Pass the `X-Muster-Index` of the previous response.",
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
    "The `ETag` of an earlier response. The request returns 304 if nothing has changed.",
  ),
  "If-Match": parameter(
    "header",
    "If-Match",
    text,
    "The `ETag` from a GET of the target. The request returns 412 if the target has changed since, or 400 if the target has no `ETag`.",
  ),
  "Muster-Accepted-Losses": parameter(
    "header",
    "Muster-Accepted-Losses",
    text,
    "The `digest` of this request's dry run. The request is refused if it would now lose something else.",
  ),
  "Idempotency-Key": parameter(
    "header",
    "Idempotency-Key",
    { ...text, minLength: 1, maxLength: 128 },
    "A write that is repeated with the same key within an hour, through any agent, takes effect once. Does not apply to requests that set a password or create a login token.",
  ),
};

const IF_MATCH_DIALECTS: ReadonlySet<unknown> = new Set(["native", "redis", "orchestrator"]);

export function parametersOf({ method, url, config }: Route): readonly (keyof typeof PARAMETERS)[] {
  const { gate, shows, dialect } = config;
  if (method !== "GET") {
    const confirmation = RISKS.has(`${method} ${url}`) ? (["Muster-Accepted-Losses"] as const) : [];
    if (gate.needs !== "quorum" || dialect === "identity") return confirmation;
    return [
      "Idempotency-Key",
      ...(IF_MATCH_DIALECTS.has(dialect) ? ["If-Match" as const] : []),
      ...confirmation,
    ];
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
    description:
      "For a read, the response includes all changes up to this log index. For a write, the change is visible from this index on.",
    schema: index,
  },
  "X-Muster-Leader": { description: "The name of the leader host, if known.", schema: text },
  "X-Muster-Age-Ms": {
    description: "Milliseconds since this agent last confirmed that its copy of the registry was up to date.",
    schema: index,
  },
  ETag: { description: "Identifies the revision of the returned resource.", schema: text },
  "Retry-After": { description: "Seconds to wait before retrying.", schema: index },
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
  400: ["BadRequest", "A value is missing or invalid."],
  401: ["Unauthorized", "The credentials are missing or invalid."],
  403: ["Forbidden", "The caller does not have permission for this operation."],
  404: ["NotFound", "The requested object does not exist."],
  406: [
    "NotAcceptable",
    "The request is well-formed but cannot be carried out, or specifies an unknown microversion.",
  ],
  409: [
    "Conflict",
    "The name is taken, the object is in use, or the request conflicts with the current state.",
  ],
  412: ["PreconditionFailed", "The target no longer matches the `ETag` in `If-Match`."],
  422: ["KeyReused", "The `Idempotency-Key` was used for another request."],
  429: ["TooManyAttempts", "Too many failed logins from this address or for this user."],
  503: [
    "Unavailable",
    "The host is not in a cluster, has no quorum, or is overloaded. Nothing was changed; try again.",
  ],
  504: [
    "OutcomeUnknown",
    "The write may or may not have taken effect. Retry with the same `Idempotency-Key`, or check the result before retrying.",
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
