import type { FastifyContextConfig, FastifyInstance } from "fastify";

import { CHANGES_CLUSTER, CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/http/access-control.ts";
import {
  routesIn,
  type RouteBuilder,
  type RouteConfig,
  type RouteHandler,
} from "#agent/api/http/declare-route.ts";
import type { Jobs } from "#agent/api/ports.ts";
import { NATIVE_ROUTES, type NativeEndpoint, type NativeRoutes } from "#shared/contract/native-routes.ts";
import type { NativeDeps } from "./native-deps.ts";

type RouteDeps = NativeDeps & { readonly jobs: Jobs };

/** Begins the declaration of a route of `NATIVE_ROUTES`, which has its schemas. `config` has the access rule. */
type DeclareNativeRoute = <E extends NativeEndpoint>(
  endpoint: E,
  config: RouteConfig,
) => RouteBuilder<RouteHandler<E, NativeRoutes[E]>>;

export function nativeRoutesIn(app: FastifyInstance, chapter: string): DeclareNativeRoute {
  const route = routesIn(app, chapter);
  return (endpoint, config) => route(endpoint, config, NATIVE_ROUTES[endpoint]);
}

/** Creates a plugin whose routes belong to one chapter of the OpenAPI document. */
export function defineRoutes(
  chapter: string,
  declare: (route: DeclareNativeRoute, deps: RouteDeps, app: FastifyInstance) => void,
) {
  return async (app: FastifyInstance, deps: RouteDeps) => declare(nativeRoutesIn(app, chapter), deps, app);
}

/**
 * Opens a route to deployers too. Its handler must keep to `reachOf` the request, and
 * test/contract/server/deployer-routes.test.ts must list it.
 */
export function orDeployer<C extends RouteConfig>(config: C): C {
  return { ...config, gate: { ...config.gate, admitsDeployers: true } };
}

/** Access rule for routes that are always public: health probes and joining hosts have no credentials. */
export const OPEN: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "open", needs: "nothing" },
};

/** Config for routes that load balancers and watchdogs poll every few seconds. */
export const PROBE: FastifyContextConfig = { ...OPEN, routine: "probe" };

/** Access rule for host-local routes on the unix socket, with or without a cluster. */
export const ON_SOCKET: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "write", needs: "nothing", callers: "socket" },
};

/** Read access for any user; before there is a cluster, for callers on this host. */
export const READ: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "read", needs: "nothing" },
};

export const READ_CLUSTER: FastifyContextConfig = { dialect: "native", gate: READS_REGISTRY };
export const ADMIN_READ: FastifyContextConfig = {
  ...READ_CLUSTER,
  gate: { ...READS_REGISTRY, auth: "write" },
};
export const WRITE: FastifyContextConfig = { dialect: "native", gate: CHANGES_REGISTRY };
export const OPERATE: FastifyContextConfig = { ...WRITE, gate: { ...CHANGES_REGISTRY, auth: "operate" } };
/** Access rule for writes that need a vote or the leader before they are committed. */
export const WRITE_CLUSTER: FastifyContextConfig = { dialect: "native", gate: CHANGES_CLUSTER };
export const OPERATE_CLUSTER: FastifyContextConfig = {
  ...WRITE,
  gate: { ...CHANGES_CLUSTER, auth: "operate" },
};
/**
 * Administrators only: backups, which hold password verifiers, and ending a split brain. Without quorum, only on the
 * unix socket.
 */
export const ADMIN_RECOVERY: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing", confirmsLogin: true },
};

/** Read-only host diagnostics. Works without quorum. */
export const DIAGNOSTICS: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "operate", needs: "nothing" },
};

/** Only administrators may read logs, since programs may print secrets. Works without quorum. */
export const READ_LOGS: FastifyContextConfig = {
  ...PROBE,
  gate: { before: "any", auth: "write", needs: "nothing" },
};

// Member responses have live data: leadership, liveness and host inventory are not in the registry.
export const READ_MEMBERS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["members", "groups"], hasLiveData: true },
};
export const READ_HOSTS: FastifyContextConfig = {
  ...READ,
  shows: { topics: ["members"], hasLiveData: true },
};
export const READ_SERVICES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["serviceClusters", "members"], hasLiveData: true },
};
export const READ_SETTINGS: FastifyContextConfig = { ...READ_CLUSTER, shows: { topics: ["cluster"] } };
export const READ_STATUS: FastifyContextConfig = {
  ...READ,
  shows: { topics: ["cluster", "members"], hasLiveData: true },
};
