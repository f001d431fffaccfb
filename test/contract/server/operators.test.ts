import { afterEach, beforeEach, expect, test } from "vitest";

import { OPERATOR_ROUTES } from "#agent/api/operators.ts";
import type { Route } from "#agent/api/routes.ts";
import type { Command } from "#shared/registry/commands.ts";
import { loginOf } from "#shared/registry/rights.ts";
import { ADMIN, basic, FakeApi, SELF_PEER, VIEWER } from "#test/support/fake-api.ts";

const OPERATOR = basic("otto", "operates");
const UUID = "00000000-0000-4000-8000-000000000001";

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

async function atLevel3(): Promise<void> {
  for (const to of [2, 3]) await api.registry.submit({ type: "level.raise", to }, { by: "agent" });
  expect((await addOperator()).json()).toMatchObject({ role: "operator", role_uids: [100] });
  expect((await call(VIEWER, "GET", "/v1/roles/100")).json().name).toBe("Operator");
}

test("there are no operators while a host may not know what they are", async () => {
  await api.registry.submit({ type: "level.raise", to: 2 }, { by: "agent" });
  const refused = await addOperator();
  expect([refused.statusCode, refused.json().error_code]).toEqual([503, "upgrade_required"]);
});

test("of all routes that viewers may not call, an operator is let in to the listed ones and no other", async () => {
  await atLevel3();
  await api.app.ready();
  const open: string[] = [];
  for (const { method, url, config } of routes.flat()) {
    if (!["write", "operate"].includes(config.gate.auth) && config.gate.callers === undefined) continue;
    const path = url.replaceAll(/:\w+/g, "9");
    expect((await call(VIEWER, method, path)).statusCode, `${method} ${url}`).toBe(403);
    if ((await call(OPERATOR, method, path)).statusCode !== 403) open.push(`${method} ${url}`);
  }
  expect(open.toSorted()).toEqual([...OPERATOR_ROUTES].toSorted());
  expect(
    open.filter((route) => /user|token|member|bootstrap|receiver|console|v1\/backup/.test(route)),
  ).toEqual([]);
});

test("an operator's job is carried out", async () => {
  await atLevel3();
  const changed = await call(OPERATOR, "POST", `/2/nodes/${api.agent.name}/modify`, {
    ndparams: { spindle_count: 4 },
  });
  expect((await call(OPERATOR, "GET", `/muster/v1/jobs/${changed.body.trim()}`)).json()).toMatchObject({
    by: "otto",
    status: "success",
  });
});

test("the log lets no operator change users, hosts or settings, though an agent still takes them for an administrator", async () => {
  await atLevel3();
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

test("the last administrator does not become an operator", async () => {
  await atLevel3();
  const refused = await call(ADMIN, "PUT", "/v1/users/admin", { role: "operator" });
  expect([refused.statusCode, refused.json().error_code]).toEqual([406, "change_refused"]);
});
