import type { FastifyContextConfig } from "fastify";

import { CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/http/access-control.ts";
import { routePlugin } from "#agent/api/http/declare-route.ts";

import type { CinderDeps } from "./route-dependencies.ts";

export const defineRoutes = routePlugin<CinderDeps>;

const dialect = "cinder";

export const READ = { dialect, gate: READS_REGISTRY } as const satisfies FastifyContextConfig;
export const WRITE = { dialect, gate: CHANGES_REGISTRY } as const satisfies FastifyContextConfig;
export const OPERATE: FastifyContextConfig = { ...WRITE, gate: { ...CHANGES_REGISTRY, auth: "operate" } };
/** Version discovery needs no credentials, because clients do it before logging in. */
export const DISCOVERY: FastifyContextConfig = {
  dialect,
  gate: { before: "any", auth: "open", needs: "nothing" },
};
/** Service health is reported by the hosts and is not in the registry. */
export const READ_CLUSTERS: FastifyContextConfig = {
  ...READ,
  shows: { topics: ["serviceClusters", "members"], hasLiveData: true },
};
