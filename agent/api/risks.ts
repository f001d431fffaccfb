import { requested, type Loss } from "#shared/model/losses.ts";

/** How a route that can destroy data, or interrupt a workload, is handled. docs/DATA-LOSS.md explains the classes to users. */
export interface Risk {
  /**
   * `requested`: the loss is what the caller asks for. `guarded`: a loss can be a side effect, which is refused without `force`. `foreign`: a
   * foreign API implies the loss, so a backup or the former files are kept.
   */
  readonly class: "requested" | "guarded" | "foreign";
  /** What a dry run reports where the handler must not run, because it does more than submit one job or command. */
  readonly summary?: Loss;
}

const REQUESTED: Risk = { class: "requested" };
const GUARDED: Risk = { class: "guarded" };
const FOREIGN: Risk = { class: "foreign" };

const RECOVERY: Risk = {
  class: "requested",
  summary: requested(
    "data",
    "Registry changes that the surviving hosts lack are lost. muster recover --dry-run compares the hosts.",
  ),
};
const YIELD: Risk = {
  class: "requested",
  summary: requested(
    "data",
    "All hosts on this side leave the cluster, and lose their registry changes since the split. Each keeps a backup.",
  ),
};
const EVACUATION: Risk = {
  class: "requested",
  summary: requested("uptime", "Instances of the host that are not migrated live restart elsewhere."),
};
const WEBHOOK: Risk = {
  class: "foreign",
  summary: requested("data", "The receiver's action may delete or replace nodes with their disks."),
};

/** By method and path. test/contract/server/risks.test.ts fails for a write that is neither here nor in its list of harmless routes. */
export const RISKS: ReadonlyMap<string, Risk> = new Map([
  ["DELETE /muster/v1/members/:name", REQUESTED],
  ["POST /muster/v1/leave", REQUESTED],
  ["POST /muster/v1/cluster/yield", YIELD],
  ["POST /muster/v1/databases/:node/renew", REQUESTED],
  ["POST /muster/v1/databases/:node/restore", REQUESTED],
  ["POST /muster/v1/databases/sets/:set/scale", GUARDED],
  ["POST /muster/v1/databases/sets/:set/switch", REQUESTED],
  ["POST /muster/v1/databases/sets/:set/upgrade", REQUESTED],
  ["PATCH /muster/v1/databases/sets/:set", GUARDED],
  ["DELETE /muster/v1/databases/sets/:set", REQUESTED],

  ["POST /v1/bootstrap/recover_cluster", RECOVERY],
  ["POST /v1/boostrap/recover_cluster", RECOVERY],
  ["POST /bootstrap/recover_cluster", RECOVERY],
  ["POST /v1/nodes/:uid/actions/:action", REQUESTED],
  ["PUT /v1/bdbs/:uid", GUARDED],
  ["DELETE /v1/bdbs/:uid", FOREIGN],

  ["POST /api/v1/version", GUARDED],
  ["POST /api/v1/version/:version/rollback", GUARDED],

  ["DELETE /2/nodes/:node", REQUESTED],
  ["POST /2/nodes/:node/evacuate", EVACUATION],
  ["POST /2/nodes/:node/migrate", EVACUATION],
  ["DELETE /2/instances/:instance", REQUESTED],
  ["PUT /2/instances/:instance/shutdown", REQUESTED],
  ["POST /2/instances/:instance/reboot", REQUESTED],
  ["PUT /2/instances/:instance/modify", REQUESTED],
  ["POST /2/instances/:instance/replace-disks", REQUESTED],
  ["PUT /2/instances/:instance/failover", REQUESTED],
  ["PUT /2/instances/:instance/migrate", REQUESTED],
  ["POST /2/instances/:instance/reinstall", GUARDED],
  ["PUT /2/instances/:instance/export", REQUESTED],
  ["POST /2/instances/:instance/recreate-disks", REQUESTED],

  ["PATCH /clustering/v1/clusters/:id", FOREIGN],
  ["DELETE /clustering/v1/clusters/:id", REQUESTED],
  ["POST /clustering/v1/clusters/:id/actions", FOREIGN],
  ["POST /clustering/v1/clusters/:id/ops", FOREIGN],
  ["PATCH /clustering/v1/nodes/:id", FOREIGN],
  ["DELETE /clustering/v1/nodes/:id", REQUESTED],
  ["POST /clustering/v1/nodes/:id/actions", FOREIGN],
  ["POST /clustering/v1/nodes/:id/ops", FOREIGN],
  ["POST /clustering/v1/receivers/:id/notify", FOREIGN],
  ["POST /clustering/v1/webhooks/:id/trigger", WEBHOOK],
  ["POST /v1/webhooks/:id/trigger", WEBHOOK],
]);
