import { afterEach, beforeEach, expect, test } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { GanetiCluster } from "#test/contract/ganeti/ganeti-fixture.ts";
import { ADMIN, basic, VIEWER } from "#test/support/fakes/fake-api.ts";

const SECRET = "hunter2";
const OPERATOR = basic("otto", "operates");
let cluster: GanetiCluster;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
  await cluster.api.addViewer();
  await call("POST", "/v1/users", { email: "otto", password: "operates", role: "operator" });
});
afterEach(() => cluster[Symbol.asyncDispose]());

async function call(method: "GET" | "POST" | "PUT", url: string, payload?: object, headers = ADMIN) {
  const response = await cluster.api.app.inject({ method, url, headers, ...(payload && { payload }) });
  expect(response.statusCode, `${url} ${response.body}`).toBeLessThan(300);
  return response;
}
const asViewer = (url: string) => call("GET", url, undefined, VIEWER);

/** Asserts that only administrators see the secret. The administrator reads first, to expose cache leaks. */
async function expectForAdminsOnly(...urls: readonly string[]): Promise<void> {
  for (const url of urls) {
    expect((await call("GET", url)).body, url).toContain(SECRET);
    expect((await call("GET", url, undefined, OPERATOR)).body, url).not.toContain(SECRET);
    expect((await asViewer(url)).body, url).not.toContain(SECRET);
  }
}

test("secret options of a node are masked, and masks that are written back change nothing", async () => {
  const [uuid = ""] = [...cluster.api.registry.state.members.values()].map((member) => member.uuid);
  const path = `/api/v1/registry/node/${uuid}`;
  const node = { zone_id: 1, uri: "db:3301", user: "ann:login", cfg: { "tls-key-file-pass": SECRET } };
  await call("POST", "/api/v1/zone", { name: "hall" });
  await call("POST", "/api/v1/registry/node", { uuid, ...node });
  await expectForAdminsOnly("/api/v1/registry/node", path, `${path}?logins=masked`);
  const { user, cfg } = (await asViewer(path)).json().data[uuid];
  await call("PUT", path, { user, cfg: { ...cfg, hz: 5 } });
  expect((await call("GET", path)).json().data[uuid]).toMatchObject({ ...node, cfg: { ...node.cfg, hz: 5 } });
});

test("secret instance parameters are masked, including in jobs", async () => {
  const job = async (method: "GET" | "POST" | "PUT", path: string, body?: object): Promise<void> => {
    const { answer: response, text } = await cluster.job(
      (await cluster.request({ method, path, user: "writer", body })).answer,
    );
    expect(response, text).toMatchObject({ status: "success" });
    expect(text).not.toContain(SECRET);
  };
  const [path, osparams] = ["/2/instances/web", { user_data: SECRET, db_pass: SECRET }];
  await job("POST", "/2/instances", {
    __version__: 1,
    mode: "create",
    name: "web",
    os: "dummy+one",
    disks: [],
    nics: [{}],
    osparams,
  });
  await job("PUT", `${path}/modify`, { osparams });
  await job("GET", `${path}/info`);
  await job("PUT", `${path}/modify`, { osparams: (await asViewer(path)).json().custom_osparams });
  await expectForAdminsOnly(path, "/2/instances?bulk=1", "/2/query/instance?fields=osparams");
});

test("the URL of a policy's webhook is masked", async () => {
  const hooks = { type: "webhook", params: { url: `https://hooks.example/${SECRET}` } };
  const spec = { type: "senlin.policy.deletion", version: "1.1", properties: { hooks } };
  await call("POST", "/v1/policies", { policy: { name: "drain", spec } });
  await expectForAdminsOnly("/v1/policies", "/v1/policies/drain");
});

test("only administrators see the password of a database", async () => {
  const { registry } = cluster.api;
  const [peer = ""] = registry.state.members.keys();
  const commands: Command[] = [
    { type: "zone.create", name: "hall" },
    { type: "member.update", peer, engines: [{ uuid: "db", name: "shop", engine: "redis" }] },
    { type: "node.register", uuid: "db", zone_id: 1, uri: "db:6379", cfg: {}, user: `app:${SECRET}` },
    {
      type: "replicaset.create",
      uuid: "set",
      name: "shop",
      port: 10_000,
      nodes: [{ uuid: "db", master: true }],
    },
    { type: "config.apply" },
  ];
  for (const command of commands)
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  const path = "/muster/v1/databases/sets/shop";
  await expectForAdminsOnly(path, "/api/v1/registry/node", "/api/v1/registry/node/db");
  expect((await call("GET", path, undefined, OPERATOR)).json()).toMatchObject({
    user: "app",
    password: null,
  });
});
