const under = (base: string, ...routes: readonly string[]): string[] =>
  routes.map((route) => route.replace(" ", ` ${base}`));

/**
 * Routes that the operator role may call beyond reads: running and repairing existing resources. One list, for easy
 * review; unlisted routes need an administrator. None exposes a secret, chooses the program to run, or admits a host or
 * user. Senlin actions are further limited in agent/api/dialects/senlin/operator-permissions.ts.
 */
export const OPERATOR_ROUTES: ReadonlySet<string> = new Set([
  ...under(
    "/muster/v1",
    "GET /audit",
    "GET /doctor",
    "POST /leader",
    "DELETE /jobs/:id",
    "PATCH /service-clusters/:id",
  ),
  ...under("/muster/v1/databases/:node", "POST /backup", "POST /renew"),
  ...under("/muster/v1/databases/sets/:set", "POST /scale", "POST /switch", "POST /upgrade"),
  "POST /api/v1/replicaset/:replicaset/master",
  ...under("/2/instances/:instance", "PUT /startup", "PUT /shutdown", "POST /reboot", "GET /info"),
  ...under("/2/instances/:instance", "PUT /migrate", "PUT /failover"),
  ...under("/2/instances/:instance", "POST /recreate-disks", "POST /replace-disks"),
  ...under("/2/nodes/:node", "PUT /role", "POST /modify", "POST /evacuate", "POST /migrate"),
  ...under("/2/nodes/:node/storage", "GET ", "PUT /modify", "PUT /repair"),
  ...under("/2", "PUT /redistribute-config", "DELETE /jobs/:job", "GET /jobs/:job/wait"),
  ...under("/clustering/v1", "POST /clusters/:id/actions", "POST /clusters/:id/ops"),
  ...under("/clustering/v1", "POST /nodes/:id/actions", "POST /nodes/:id/ops", "PATCH /actions/:id"),
  ...["/v3", "/v3/:project", "/volume/v3", "/volume/v3/:project"].flatMap((base) =>
    under(base, "PUT /clusters/disable", "PUT /clusters/enable"),
  ),
]);
