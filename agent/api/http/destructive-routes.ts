/**
 * How a route that can destroy data, or interrupt a workload, is handled. docs/DATA-LOSS.md explains the classes to users.
 * `requested`: the loss is what the caller asks for. `guarded`: a loss can be a side effect, which is refused without `force`. `foreign`: a
 * foreign API implies the loss, so a backup or the former files are kept.
 */
export type Risk = "requested" | "guarded" | "foreign";

/**
 * The risk class of each destructive route, by method and path. test/contract/server/risk-classification.test.ts fails
 * for a write that is neither here nor in its list of harmless routes.
 */
export const RISKS: ReadonlyMap<string, Risk> = new Map([
  ["DELETE /muster/v1/members/:name", "requested"],
  ["POST /muster/v1/leave", "requested"],
  ["POST /muster/v1/cluster/yield", "requested"],
  ["POST /muster/v1/databases/:node/renew", "requested"],
  ["POST /muster/v1/databases/:node/restore", "requested"],
  ["POST /muster/v1/databases/sets/:set/scale", "guarded"],
  ["POST /muster/v1/databases/sets/:set/switch", "requested"],
  ["POST /muster/v1/databases/sets/:set/upgrade", "requested"],
  ["POST /muster/v1/databases/sets/:set/cutover", "requested"],
  ["POST /muster/v1/databases/sets/:set/logins/:login/rotate", "requested"],
  ["DELETE /muster/v1/databases/sets/:set/logins/:login", "requested"],
  ["PATCH /muster/v1/databases/sets/:set", "guarded"],
  ["DELETE /muster/v1/databases/sets/:set", "requested"],
  ["PATCH /muster/v1/settings", "guarded"],
  ["POST /muster/v1/settings/rollback", "guarded"],
  ["POST /muster/v1/manifest/apply", "guarded"],
  ["PATCH /muster/v1/instances/:instance", "guarded"],
  ["DELETE /muster/v1/instances/:instance", "requested"],
  ["POST /muster/v1/instances/:instance/stop", "requested"],
  ["POST /muster/v1/instances/:instance/restart", "requested"],
  ["POST /muster/v1/instances/:instance/move", "requested"],
  ["POST /muster/v1/instances/:instance/migrate", "requested"],
  ["POST /muster/v1/instances/:instance/export", "requested"],
  ["POST /muster/v1/instances/:instance/restore", "requested"],
  ["DELETE /muster/v1/instance-backups/:backup", "requested"],
  ["POST /muster/v1/instances/:instance/rebuild", "requested"],
  ["POST /muster/v1/instances/:instance/replica", "requested"],
  ["PATCH /muster/v1/elastic-clusters/:id", "guarded"],
  ["POST /muster/v1/elastic-clusters/:id/rollback", "guarded"],
  ["DELETE /muster/v1/elastic-clusters/:id", "requested"],
  ["POST /muster/v1/elastic-clusters/:id/resize", "requested"],
  ["POST /muster/v1/elastic-clusters/:id/recover", "requested"],

  ["POST /v1/bootstrap/recover_cluster", "requested"],
  ["POST /v1/boostrap/recover_cluster", "requested"],
  ["POST /bootstrap/recover_cluster", "requested"],
  ["POST /v1/nodes/:uid/actions/:action", "requested"],
  ["PUT /v1/bdbs/:uid", "guarded"],
  ["DELETE /v1/bdbs/:uid", "foreign"],
  ["POST /v1/bdbs/:uid/actions/import", "requested"],

  ["POST /api/v1/version", "guarded"],
  ["POST /api/v1/version/:version/rollback", "guarded"],

  ["DELETE /2/nodes/:node", "requested"],
  ["POST /2/nodes/:node/evacuate", "requested"],
  ["POST /2/nodes/:node/migrate", "requested"],
  ["DELETE /2/instances/:instance", "requested"],
  ["PUT /2/instances/:instance/shutdown", "requested"],
  ["POST /2/instances/:instance/reboot", "requested"],
  ["PUT /2/instances/:instance/modify", "requested"],
  ["POST /2/instances/:instance/replace-disks", "requested"],
  ["PUT /2/instances/:instance/failover", "requested"],
  ["PUT /2/instances/:instance/migrate", "requested"],
  ["POST /2/instances/:instance/reinstall", "guarded"],
  ["PUT /2/instances/:instance/export", "requested"],
  ["POST /2/instances/:instance/recreate-disks", "requested"],

  ["PATCH /clustering/v1/clusters/:id", "foreign"],
  ["DELETE /clustering/v1/clusters/:id", "requested"],
  ["POST /clustering/v1/clusters/:id/actions", "foreign"],
  ["POST /clustering/v1/clusters/:id/ops", "foreign"],
  ["PATCH /clustering/v1/nodes/:id", "foreign"],
  ["DELETE /clustering/v1/nodes/:id", "requested"],
  ["POST /clustering/v1/nodes/:id/actions", "foreign"],
  ["POST /clustering/v1/nodes/:id/ops", "foreign"],
  ["POST /clustering/v1/receivers/:id/notify", "foreign"],
  ["POST /clustering/v1/webhooks/:id/trigger", "foreign"],
  ["POST /v1/webhooks/:id/trigger", "foreign"],
]);
