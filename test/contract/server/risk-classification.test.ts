import { afterAll, beforeAll, expect, test } from "vitest";

import { RISKS } from "#agent/api/http/destructive-routes.ts";
import type { Route } from "#agent/api/http/route-table.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

const prefixRoutes = (bases: readonly string[], routes: string): string[] =>
  bases.flatMap((base) => routes.split(",").map((route) => route.trim().replace(" ", ` ${base}`)));

/**
 * Write routes that neither destroy workload data nor interrupt writes. Some delete the registry record they name; the
 * orchestrator routes only stage changes.
 */
const HARMLESS = [
  ...prefixRoutes(
    ["/muster/v1"],
    `POST /certificates/:name/retry, POST /certificates/:name/renew, POST /certificates/renew,
     POST /notifications/test,
     POST /groups, PATCH /groups/:name, DELETE /groups/:name, PATCH /cluster, POST /leader,
     POST /tokens, DELETE /tokens/:id, POST /login-tokens, DELETE /login-tokens/:id, POST /users/:name/revoke,
     POST /authority/renewal, DELETE /authority/renewal,
     PATCH /authority, DELETE /jobs/:id, POST /databases, POST /databases/:node/backup,
     POST /instances/:instance/snapshot, POST /volumes/:volume/snapshot,
     POST /databases/:node/export, POST /databases/sets/:set/logins,
     PATCH /service-clusters/:id, PUT /local/services/:name, PUT /local/services/:name/heartbeat, DELETE /local/services/:name,
     POST /session, DELETE /session, PUT /live/:id, POST /restart, POST /hosts/:name/restart-outdated,
     POST /users, POST /manifest/diff, POST /elastic-clusters, POST /elastic-clusters/:id/start,
     POST /tasks/:task/runs, POST /elastic-clusters/:id/runs, POST /runs/:run/attach,
     POST /images, PUT /image-files/:checksum, PUT /secrets/:name,
     POST /instances, POST /instances/:instance/start, POST /instances/:instance/grow,
     POST /instance-imports, POST /instances/:instance/rename, PUT /hosts/:name/role, POST /tags/add, POST /tags/remove,
     POST /volumes, POST /volumes/:volume/grow, POST /volumes/:volume/export, POST /consoles/:session/bytes,
     POST /networks, DELETE /networks/:network, PUT /networks/:network/groups/:group, DELETE /networks/:network/groups/:group,
     POST /instances/:instance/console, POST /instances/:instance/exec, POST /consoles/:session, DELETE /consoles/:session`,
  ),
  ...prefixRoutes(
    ["/v1/bootstrap", "/v1/boostrap", "/bootstrap"],
    `POST /create_cluster, POST /join_cluster, POST /:action, POST /validate/:action,
     POST /validate/create_cluster, POST /validate/join_cluster, POST /validate/recover_cluster`,
  ),
  ...prefixRoutes(
    ["/v1"],
    `PUT /nodes/:uid, PUT /cluster, PUT /cluster/policy, PUT /cluster/policy/restore_default, PUT /license,
     POST /users, PUT /users/password, POST /users/password, DELETE /users/password,
     POST /bdbs, POST /bdbs/dry-run, POST /bdbs/:uid/actions/export`,
  ),
  ...prefixRoutes(
    ["/api/v1"],
    `POST /zone, PUT /zone/:zone, DELETE /zone/:zone, POST /zones/weights, POST /routers, DELETE /routers/:node,
     POST /registry/node, PUT /registry/node/:node, DELETE /registry/node/:node,
     POST /replicaset, PUT /replicaset/:replicaset, DELETE /replicaset/:replicaset,
     POST /replicaset/:replicaset/master, POST /replicaset/:replicaset/node, POST /clean/cfg, POST /clean/all, POST /sharding/cfg`,
  ),
  ...prefixRoutes(
    ["/2", "/2/nodes/:node", "/2/groups/:group", "/2/instances/:instance", "/2/networks/:network"],
    "PUT /tags, DELETE /tags",
  ),
  ...prefixRoutes(
    ["/2"],
    `PUT /redistribute-config, PUT /modify, POST /nodes, POST /instances, POST /instances-multi-alloc, DELETE /jobs/:job,
     POST /groups, DELETE /groups/:group, POST /networks, DELETE /networks/:network,
     POST /filters, PUT /filters/:filter, DELETE /filters/:filter, PUT /query/:resource`,
  ),
  ...prefixRoutes(
    ["/2/nodes/:node"],
    "PUT /role, POST /modify, POST /powercycle, PUT /storage/modify, PUT /storage/repair",
  ),
  ...prefixRoutes(["/2/groups/:group"], "PUT /rename, PUT /modify"),
  ...prefixRoutes(["/2/networks/:network"], "PUT /rename, PUT /modify, PUT /connect, PUT /disconnect"),
  ...prefixRoutes(
    ["/2/instances/:instance"],
    "PUT /startup, PUT /rename, POST /disk/:disk/grow, PUT /activate-disks, PUT /deactivate-disks, PUT /prepare-export",
  ),
  ...prefixRoutes(
    ["/clustering/v1"],
    `POST /profiles, POST /profiles/validate, PATCH /profiles/:id, DELETE /profiles/:id,
     POST /policies, POST /policies/validate, PATCH /policies/:id, DELETE /policies/:id,
     POST /clusters, POST /nodes, POST /nodes/adopt, POST /nodes/adopt-preview, POST /actions, PATCH /actions/:id,
     POST /receivers, PATCH /receivers/:id, DELETE /receivers/:id`,
  ),
  ...prefixRoutes(
    ["/v3", "/v3/:project", "/volume/v3", "/volume/v3/:project"],
    "PUT /clusters/disable, PUT /clusters/enable, PUT /clusters/:name, PUT /os-services/:action",
  ),
  ...prefixRoutes(["/v3/auth"], "POST /tokens, DELETE /tokens"),
];

const routes: Route[][] = [];
let api: FakeApi;
beforeAll(async () => {
  // Console routes are registered only if this dependency is present; the tests never call them.
  api = new FakeApi({ identity: true }, { consoles: {} as never });
  api.app.onServer((app) => routes.push(app.declared));
  await api.createCluster();
  await api.addViewer();
  await api.app.ready();
});
afterAll(() => api[Symbol.asyncDispose]());

test("every write is classified, once: in agent/api/http/destructive-routes.ts, or here as harmless", () => {
  const writes = routes.flat().flatMap(({ method, url }) => (method === "GET" ? [] : `${method} ${url}`));
  expect(writes.toSorted()).toEqual([...RISKS.keys(), ...HARMLESS].toSorted());
});

test.each(["/muster/v1/dry-run/api/v1/zone", "/muster//v1/dry-run//api/v1/zone"])(
  "%s reports no loss, and does not write",
  async (url) => {
    const response = await api.app.inject({ method: "POST", url, headers: ADMIN, payload: { name: "hall" } });
    expect([response.json(), api.registry.state.zones.size]).toEqual([{ losses: [] }, 0]);
  },
);

test("a dry run needs the same permissions as the real call", async () => {
  const request = { method: "POST", url: "/muster/v1/dry-run/muster/v1/leave" } as const;
  const statuses = [];
  for (const headers of [{}, VIEWER, ADMIN])
    statuses.push((await api.app.inject({ ...request, headers })).statusCode);
  expect([statuses, api.leaves]).toEqual([[401, 403, 200], []]);
});
