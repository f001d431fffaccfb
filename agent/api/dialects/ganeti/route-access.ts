import type { FastifyContextConfig } from "fastify";

import {
  CHANGES_CLUSTER,
  CHANGES_REGISTRY,
  READS_REGISTRY,
  type ResponseSource,
} from "#agent/api/http/access-control.ts";

/** Access rule for routes that expose no cluster data. */
export const READ_ALWAYS: FastifyContextConfig = {
  dialect: "ganeti",
  gate: { before: "any", auth: "read", needs: "nothing" },
};
export const READ: FastifyContextConfig = { dialect: "ganeti", gate: READS_REGISTRY };
/** Access rule for routes that require Ganeti's `read` or `write` user option. */
export const READ_PRIVILEGED: FastifyContextConfig = {
  dialect: "ganeti",
  gate: { ...READS_REGISTRY, auth: "ask" },
};
export const WRITE: FastifyContextConfig = { dialect: "ganeti", gate: CHANGES_REGISTRY };
export const OPERATE: FastifyContextConfig = { ...WRITE, gate: { ...CHANGES_REGISTRY, auth: "operate" } };
/** Access rule for writes that may need the leader before they are committed. */
export const WRITE_CLUSTER: FastifyContextConfig = { dialect: "ganeti", gate: CHANGES_CLUSTER };
export const OPERATE_CLUSTER: FastifyContextConfig = {
  ...WRITE,
  gate: { ...CHANGES_CLUSTER, auth: "operate" },
};

/**
 * Adding a node is open to callers who may bootstrap until this host is in a cluster. Afterwards it is for cluster
 * administrators only, since a join token grants membership.
 */
export const ADD_NODE: FastifyContextConfig = {
  dialect: "ganeti",
  gate: {
    before: "any",
    auth: "once_member",
    needs: "nothing",
    callers: "bootstrap",
    grantsLastingAccess: true,
  },
};

const shows = (source: ResponseSource): FastifyContextConfig => ({ ...READ, shows: source });

export const READ_GROUPS = shows({ topics: ["groups", "members", "cluster"] });
export const READ_NETWORKS = shows({ topics: ["networks", "groups", "cluster"] });
export const READ_FILTERS = shows({ topics: ["jobFilters"] });
export const READ_INSTANCES = shows({
  topics: ["instances", "members", "groups", "networks", "cluster"],
  hasLiveData: true,
});
export const READ_TAGS = shows({ topics: ["cluster"] });
// These responses have live data: leadership, liveness and host inventory are not in the registry.
export const READ_INFO = shows({ topics: ["cluster", "members"], hasLiveData: true });
export const READ_NODES = shows({ topics: ["members", "instances", "groups", "cluster"], hasLiveData: true });
export const READ_JOBS = shows({ topics: ["jobs"] });
export const READ_JOB = shows({ record: { topic: "jobs", param: "job" } });
/** Ganeti requires its `write` user option for long polls, which tie up the server. */
export const WAIT: FastifyContextConfig = { ...READ, gate: { ...READS_REGISTRY, auth: "operate" } };
