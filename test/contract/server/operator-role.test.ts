import { afterEach, beforeEach, expect, test } from "vitest";

import type { Route } from "#agent/api/http/route-table.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { loginOf } from "#shared/registry/permissions.ts";
import { ADMIN, basic, FakeApi, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";

const OPERATOR = basic("otto", "operates");
const UUID = "00000000-0000-4000-8000-000000000001";

// These lists are the specification. Do not derive them from the source: a changed permission must fail a test.

/** Routes that admit operators and refuse viewers. */
const OPERATOR_ROUTES = [
  "GET /muster/v1/audit",
  "GET /muster/v1/doctor",
  "GET /muster/v1/settings/effective",
  "POST /muster/v1/leader",
  "DELETE /muster/v1/jobs/:id",
  "PATCH /muster/v1/service-clusters/:id",
  "POST /muster/v1/certificates/:name/retry",
  "POST /muster/v1/databases/:node/backup",
  "POST /muster/v1/instances/:instance/snapshot",
  "POST /muster/v1/databases/:node/renew",
  "POST /muster/v1/databases/sets/:set/scale",
  "POST /muster/v1/databases/sets/:set/switch",
  "POST /muster/v1/databases/sets/:set/upgrade",
  "POST /muster/v1/elastic-clusters/:id/recover",
  "POST /muster/v1/elastic-clusters/:id/resize",
  "POST /muster/v1/elastic-clusters/:id/restart",
  "POST /muster/v1/elastic-clusters/:id/start",
  "POST /muster/v1/runs/:run/stop",
  "POST /muster/v1/tasks/:task/runs",
  "POST /muster/v1/hosts/:name/drain",
  "POST /muster/v1/hosts/:name/restart-outdated",
  "PUT /muster/v1/hosts/:name/role",
  "POST /muster/v1/instances/:instance/migrate",
  "POST /muster/v1/instances/:instance/move",
  "POST /muster/v1/instances/:instance/rebuild",
  "POST /muster/v1/instances/:instance/replica",
  "POST /muster/v1/instances/:instance/restart",
  "POST /muster/v1/instances/:instance/start",
  "POST /muster/v1/instances/:instance/stop",
  "POST /muster/v1/volumes/:volume/move",
  "POST /muster/v1/volumes/:volume/snapshot",
  "POST /api/v1/replicaset/:replicaset/master",
  "PUT /2/instances/:instance/startup",
  "PUT /2/instances/:instance/shutdown",
  "POST /2/instances/:instance/reboot",
  "GET /2/instances/:instance/info",
  "PUT /2/instances/:instance/migrate",
  "PUT /2/instances/:instance/failover",
  "POST /2/instances/:instance/recreate-disks",
  "POST /2/instances/:instance/replace-disks",
  "PUT /2/nodes/:node/role",
  "POST /2/nodes/:node/modify",
  "POST /2/nodes/:node/evacuate",
  "POST /2/nodes/:node/migrate",
  "GET /2/nodes/:node/storage",
  "PUT /2/nodes/:node/storage/modify",
  "PUT /2/nodes/:node/storage/repair",
  "PUT /2/redistribute-config",
  "DELETE /2/jobs/:job",
  "GET /2/jobs/:job/wait",
  "POST /clustering/v1/clusters/:id/actions",
  "POST /clustering/v1/clusters/:id/ops",
  "POST /clustering/v1/nodes/:id/actions",
  "POST /clustering/v1/nodes/:id/ops",
  "PATCH /clustering/v1/actions/:id",
  "PUT /v3/clusters/disable",
  "PUT /v3/clusters/enable",
  "PUT /v3/:project/clusters/disable",
  "PUT /v3/:project/clusters/enable",
  "PUT /volume/v3/clusters/disable",
  "PUT /volume/v3/clusters/enable",
  "PUT /volume/v3/:project/clusters/disable",
  "PUT /volume/v3/:project/clusters/enable",
];

/** GET routes that refuse operators. */
const ADMIN_READS = [
  "GET /clustering/v1/receivers",
  "GET /clustering/v1/receivers/:id",
  "GET /clustering/v1/services",
  "GET /muster/v1/backup",
  "GET /muster/v1/databases/sets/:set/console",
  "GET /muster/v1/databases/sets/:set/queries",
  "GET /muster/v1/elastic-clusters/:id/logs",
  "GET /muster/v1/image-files/:checksum",
  "GET /muster/v1/local/services",
  "GET /muster/v1/logs/:name",
  "GET /muster/v1/manifest",
  "GET /muster/v1/tokens",
  "GET /muster/v1/runs/:run/log",
  "GET /muster/v1/users/:name/made",
];

/** Routes with a method other than GET that admit viewers. */
const VIEWER_NON_GETS = [
  // The caller's own sessions and tokens.
  "POST /muster/v1/session",
  "DELETE /muster/v1/session",
  "POST /muster/v1/login-tokens",
  "DELETE /muster/v1/login-tokens/:id",
  // Reads that take a body.
  "PUT /2/query/:resource",
  "PUT /muster/v1/live/:id",
  // A webhook's URL is its credential.
  "POST /clustering/v1/webhooks/:id/trigger",
  "POST /v1/webhooks/:id/trigger",
  // Unknown actions, which always return 404.
  "PUT /v3/clusters/:name",
  "PUT /v3/:project/clusters/:name",
  "PUT /volume/v3/clusters/:name",
  "PUT /volume/v3/:project/clusters/:name",
];

let api: FakeApi;
let routes: Route[][];
beforeEach(async () => {
  api = new FakeApi();
  routes = [];
  api.app.onServer((app) => routes.push(app.declared));
  await api.createCluster();
  await api.addViewer();
});
afterEach(() => api[Symbol.asyncDispose]());

const call = (headers: Record<string, string>, method: string, url: string, body?: unknown) =>
  api.app.inject({
    method: method as "GET",
    url,
    headers: {
      ...headers,
      "content-type": "application/json",
      "openstack-api-version": "volume 3.70",
    },
    ...(body === undefined ? {} : { payload: JSON.stringify(body) }),
  });
const addOperator = () =>
  call(ADMIN, "POST", "/v1/users", { email: "otto", password: "operates", role: "operator" });

async function withOperator(): Promise<void> {
  expect((await addOperator()).json()).toMatchObject({ role: "operator", role_uids: [100] });
  expect((await call(VIEWER, "GET", "/v1/roles/100")).json().name).toBe("Operator");
}

/** Calls each selected route and returns the routes' names, sorted and split by whether the status was 403. */
async function probe(headers: Record<string, string>, isSelected: (route: Route) => boolean) {
  await api.app.ready();
  const admitted: string[] = [];
  const refused: string[] = [];
  for (const { method, url } of routes.flat().filter(isSelected)) {
    const { statusCode } = await call(headers, method, url.replaceAll(/:\w+/g, "9"));
    (statusCode === 403 ? refused : admitted).push(`${method} ${url}`);
  }
  return { admitted: admitted.toSorted(), refused: refused.toSorted() };
}

const isRestricted = ({ config: { gate } }: Route): boolean =>
  ["write", "operate"].includes(gate.auth) || gate.callers !== undefined;

test("of the routes that refuse viewers, operators may call exactly the listed ones", async () => {
  await withOperator();
  expect((await probe(VIEWER, isRestricted)).admitted).toEqual([]);
  const { admitted, refused } = await probe(OPERATOR, isRestricted);
  expect(admitted).toEqual(OPERATOR_ROUTES.toSorted());
  expect(refused.filter((route) => route.startsWith("GET "))).toEqual(ADMIN_READS.toSorted());
});

test("viewers may use methods other than GET only on the listed routes", async () => {
  await withOperator();
  const { admitted } = await probe(
    VIEWER,
    ({ method, config }) => method !== "GET" && config.isErrorStub !== true,
  );
  expect(admitted).toEqual(VIEWER_NON_GETS.toSorted());
});

test("an operator's job runs", async () => {
  await withOperator();
  const changed = await call(OPERATOR, "POST", `/2/nodes/${api.agent.name}/modify`, {
    ndparams: { spindle_count: 4 },
  });
  expect((await call(OPERATOR, "GET", `/muster/v1/jobs/${changed.body.trim()}`)).json()).toMatchObject({
    by: "otto",
    status: "success",
  });
});

test("the registry rejects an operator's admin commands even if an agent submits them", async () => {
  await withOperator();
  const peer = await api.addMember();
  const user = api.registry.state.users.get("otto");
  if (user === undefined) throw new Error("otto is missing");
  const submit = async (command: Command) =>
    (await api.registry.submit(command, { by: "otto", login: loginOf(user) })).result;
  const removal = { type: "member.remove", peer } as const;
  const forbidden: Command[] = [
    { type: "user.update", name: "otto", role: "admin" },
    { type: "token.revoke", id: "any" },
    { type: "login_token.revoke", id: "any" },
    { type: "cluster.configure", candidate_pool_size: 3 },
    { type: "authority.set", certificate: "c", key: "k", instead_of: null },
    { type: "profile.delete", id: UUID },
    { type: "policy.delete", id: UUID },
    { type: "network.delete", uuid: UUID },
    { type: "group.delete", uuid: UUID },
    { type: "job_filter.delete", uuid: UUID },
    removal,
  ];
  for (const command of forbidden)
    expect.soft(await submit(command), command.type).toMatchObject({ refusal: { kind: "forbidden" } });
  const ops = [{ name: "TEST", params: {}, steps: [{ do: "commands" as const, commands: [removal] }] }];
  await submit({ type: "job.submit", by: "otto", uid: user.uid, ops });
  expect(api.registry.state.jobs.get(1)?.ops[0]?.error?.kind).toBe("forbidden");
  expect([...api.registry.state.members.keys()]).toEqual([SELF_PEER, peer]);
});

test("the last administrator cannot be demoted to operator", async () => {
  await withOperator();
  const refused = await call(ADMIN, "PUT", "/v1/users/admin", { role: "operator" });
  expect([refused.statusCode, refused.json().error_code]).toEqual([406, "change_refused"]);
});
