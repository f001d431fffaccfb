import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { Listeners } from "#agent/api/socket-listeners.ts";
import { Services } from "#agent/services/service-manager.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { ADMIN, FakeApi, seedFacts, SELF_PEER, VIEWER } from "#test/support/fakes/fake-api.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { call, type CallOptions } from "#test/support/clients/http-client.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Services over the native API: docs/reference/api/native.md.

let dir: string;
let api: FakeApi;
let services: Services;
let listeners: Listeners;
beforeEach(async () => {
  dir = mkdtempSync(join(tmpdir(), "muster-services-"));
  const clock = new FakeClock();
  const log = new RecordingLog();
  services = await Services.open(
    { registry: new LocalRegistry(), engines: { of: async () => [] }, clock, log, self: SELF_PEER },
    { dataDir: dir, uuid: `test-${process.pid}`, configured: [], engines: () => [], silentMs: 60_000 },
  );
  api = new FakeApi({}, { services });
  const listen = [{ type: "unix", path: join(dir, "socket") }] as const;
  listeners = new Listeners({ app: api.app, clock, log }, { listen, tls: null, hostAddresses: () => [] });
  await listeners.start();
});
afterEach(async () => {
  await listeners.close(0);
  await api[Symbol.asyncDispose]();
  await services[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true });
});

const onSocket = (path: string, options: CallOptions = {}) =>
  call(`http://localhost/muster/v1/${path}`, { ...options, socketPath: join(dir, "socket") });

const send = (method: "GET" | "PATCH" | "PUT", path: string, payload?: object, headers: object = ADMIN) =>
  api.app.inject({
    method,
    url: `/muster/v1/${path}`,
    headers: { ...headers },
    ...(payload === undefined ? {} : { payload }),
  });

/** Creates a single-host cluster and publishes the host's services. */
async function withCluster(): Promise<void> {
  await api.createCluster();
  const { name, apiUrls } = api.agent;
  const reported = { services: services.reports() };
  api.membership.publish({ peer: SELF_PEER, name, facts: seedFacts(), apiUrls, meshAddrs: [], ...reported });
  const clusters = [{ name: "shop", binary: "web", hosts: [1] }];
  await api.registry.submit({ type: "servicecluster.report", clusters }, { by: "agent" });
}

test("register, heartbeat and deregister work on the Unix socket without a cluster", async () => {
  const body = { cluster: "shop", check: { heartbeat: true } };
  const made = await onSocket("local/services/web", { method: "PUT", body });
  expect([made.status, made.json]).toEqual([
    200,
    {
      name: "web",
      binary: "web",
      cluster: "shop",
      state: "fail",
      since_ms: null,
      output: "not checked yet",
      disabled: false,
    },
  ]);
  const beat = await onSocket("local/services/web/heartbeat", { method: "PUT" });
  expect([beat.status, beat.json.state]).toEqual([200, "pass"]);
  const worse = { state: "warning", output: "slow" };
  expect((await onSocket("local/services/web/heartbeat", { method: "PUT", body: worse })).json).toMatchObject(
    worse,
  );
  const { json } = await onSocket("local/services");
  expect(json.services.map(({ name }: { name: string }) => name)).toEqual(["muster-agent", "web"]);
  expect((await onSocket("local/services/web", { method: "DELETE" })).status).toBe(204);
  expect((await onSocket("local/services/web", { method: "DELETE" })).status).toBe(404);
  const wrong = await onSocket("local/services/web", { method: "PUT", body: { check: { tcp: "nowhere" } } });
  expect([wrong.status, wrong.json.error.message]).toEqual([
    400,
    'service: `check`: `tcp`: "nowhere" is not HOST:PORT (IPv6 in brackets)',
  ]);
});

test("local service routes reject even administrators outside the Unix socket", async () => {
  await withCluster();
  const refused = await send("PUT", "local/services/web", { check: { heartbeat: true } });
  expect([refused.statusCode, refused.json().error.code]).toEqual([403, "forbidden"]);
  expect((await send("GET", "local/services")).statusCode).toBe(403);
});

test("any user can list services and service clusters", async () => {
  await services.register("web", { cluster: "shop", check: { heartbeat: true } });
  services.heartbeat("web", { state: "pass", output: "well" });
  await expect.poll(() => services.reports()[0]?.state).not.toBe("fail");
  await withCluster();
  await api.addViewer();
  const all = (await send("GET", "services", undefined, VIEWER)).json();
  expect(all.services).toMatchObject([
    { name: "muster-agent", open: true },
    {
      host: api.agent.name,
      name: "web",
      cluster: "shop",
      state: "pass",
      up: true,
      output: "well",
      open: true,
    },
  ]);
  const { clusters } = (await send("GET", "service-clusters", undefined, VIEWER)).json();
  expect(clusters).toMatchObject([
    { id: 1, name: "shop", binary: "web", state: "up", num_hosts: 1, num_down_hosts: 0, disabled: false },
  ]);
  expect(clusters[0].last_heartbeat_ms).toBe(api.clock.now());
  expect((await send("PATCH", "service-clusters/1", { disabled: true }, VIEWER)).statusCode).toBe(403);
});

test("a disabled or frozen service cluster is closed to new placements", async () => {
  await services.register("web", { cluster: "shop", check: { heartbeat: true } });
  services.heartbeat("web", { state: "pass", output: "" });
  await withCluster();
  const isOpen = async () => (await send("GET", "services")).json().services[1].open;
  const change = (body: object, headers = {}) =>
    send("PATCH", "service-clusters/1", body, { ...ADMIN, ...headers });

  const disabled = (await change({ disabled: true, disabled_reason: "repair" })).json();
  expect(disabled).toMatchObject({ disabled: true, disabled_reason: "repair", state: "up" });
  expect(await isOpen()).toBe(false);
  expect((await change({ disabled: false })).json()).toMatchObject({
    disabled: false,
    disabled_reason: null,
  });
  expect(await isOpen()).toBe(true);
  expect((await change({ disabled: true }, { "if-match": disabled.etag })).statusCode).toBe(412);
  const replication = { frozen: true, replication_status: "enabled", active_backend_id: "b2" };
  expect((await change(replication)).json()).toMatchObject(replication);
  expect(await isOpen()).toBe(false);

  for (const body of [
    { disabled: true, frozen: true },
    { disabled_reason: "x" },
    { disabled: false, disabled_reason: "x" },
  ])
    expect((await change(body)).statusCode).toBe(400);
  expect((await send("PATCH", "service-clusters/9", { disabled: true })).statusCode).toBe(404);
});

test("the agent's own service reports its version", async () => {
  services.start();
  await new Promise((resolve) => setImmediate(resolve));
  expect((await onSocket("local/services")).json.services[0]).toMatchObject({
    output: SOFTWARE_VERSION,
    state: "pass",
  });
});
