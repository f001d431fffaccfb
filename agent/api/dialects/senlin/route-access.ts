import type { FastifyContextConfig, FastifyRequest } from "fastify";

import { CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/http/access-control.ts";
import { routePlugin } from "#agent/api/http/declare-route.ts";
import { versionText } from "#agent/api/openstack/microversions.ts";
import type { Topic } from "#shared/registry/tables.ts";

import { senlinError } from "./errors.ts";
import { hasMicroversion, versionOf } from "./microversions.ts";
import type { SenlinDeps } from "./route-dependencies.ts";

export const defineRoutes = routePlugin<SenlinDeps>;

const dialect = "senlin";

export const READ = { dialect, gate: READS_REGISTRY } as const satisfies FastifyContextConfig;
export const WRITE = { dialect, gate: CHANGES_REGISTRY } as const satisfies FastifyContextConfig;
/** operator-permissions.ts further limits the actions that operators may request. */
export const OPERATE: FastifyContextConfig = { ...WRITE, gate: { ...CHANGES_REGISTRY, auth: "operate" } };
export const ADMIN = {
  dialect,
  gate: { ...READS_REGISTRY, auth: "write" },
} as const satisfies FastifyContextConfig;
/** Version discovery needs no credentials, because clients do it before logging in. */
export const DISCOVERY: FastifyContextConfig = {
  dialect,
  gate: { before: "any", auth: "open", needs: "nothing" },
};
/** Access rule for webhooks, where the receiver id is the only credential. */
export const TRIGGER: FastifyContextConfig = {
  dialect,
  gate: { before: "member", auth: "open", needs: "quorum" },
};

/** Route config for a read whose response depends only on these registry topics. */
export function readsTopics(...topics: readonly [Topic, ...Topic[]]): FastifyContextConfig {
  return { ...READ, shows: { topics: [...topics] } };
}

export function requireVersion(request: FastifyRequest, minor: number): void {
  if (hasMicroversion(request, minor)) return;
  const requested = versionText(versionOf(request));
  throw senlinError("MethodVersionNotFound", `API version '${requested}' is not supported on this method.`);
}
