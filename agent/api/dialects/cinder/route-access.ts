import type { FastifyContextConfig } from "fastify";

import { CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/http/access-control.ts";

const dialect = "cinder";

export const READ = { dialect, gate: READS_REGISTRY } as const satisfies FastifyContextConfig;
export const WRITE = { dialect, gate: CHANGES_REGISTRY } as const satisfies FastifyContextConfig;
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
