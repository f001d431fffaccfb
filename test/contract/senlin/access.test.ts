import { readFileSync } from "node:fs";

import { afterEach, beforeEach, expect, test } from "vitest";

import type { Command } from "#shared/registry/command-catalog.ts";
import { encodeState } from "#shared/registry/snapshot-codec.ts";
import { VIEWER } from "#test/support/fakes/fake-api.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";

import { SenlinFixture, PROFILE } from "./senlin-fixture.ts";

let api: SenlinFixture;
beforeEach(async () => {
  api = await SenlinFixture.started();
  await api.requestOk("POST", "/v1/profiles", { profile: { name: "p1", spec: PROFILE } });
  await api.requestOk("POST", "/v1/clusters", {
    cluster: { name: "c1", profile_id: "p1", desired_capacity: 1 },
  });
});
afterEach(() => api[Symbol.asyncDispose]());

const verifier = new FakePasswords().verifier("other");
const ANN: Command = { type: "user.create", name: "ann", role: "admin", verifier };
const RECEIVER = { name: "r", type: "webhook", cluster_id: "c1", action: "CLUSTER_SCALE_OUT" };

test("a viewer can list clusters but not receivers, and cannot run actions", async () => {
  await api.addViewer();
  await api.requestOk("POST", "/v1/receivers", { receiver: RECEIVER });
  const statuses = [];
  for (const path of ["clusters", "nodes", "actions", "events", "receivers", "services"])
    statuses.push((await api.request("GET", `/v1/${path}`, undefined, { headers: VIEWER })).statusCode);
  expect(statuses).toEqual([200, 200, 200, 200, 403, 403]);
  const response = await api.request("POST", "/v1/clusters/c1/actions", { check: {} }, { headers: VIEWER });
  const message = "You are not authorized to complete this operation.";
  expect(response.json()).toMatchObject({ code: 403, error: { type: "Forbidden", message } });
});

test("receiver ids appear in neither logs nor events", async () => {
  const changes: string[] = [];
  using _ = api.registry.onChange((some) => changes.push(...some.map(({ id }) => id)));
  const made = await api.requestOk<{ receiver: { id: string } }>("POST", "/v1/receivers", {
    receiver: RECEIVER,
  });
  const { id } = made.receiver;
  const response = await api.app.inject({ method: "POST", url: `/v1/webhooks/${id}/trigger?V=2` });
  expect(response.statusCode).toBe(202);
  await api.settle();
  await api.request("DELETE", `/v1/receivers/${id}`);
  expect(JSON.stringify([api.log.lines, changes])).not.toContain(id);
});

test("a profile's admin_pass is never stored or returned", async () => {
  await api.addViewer();
  const spec = { ...PROFILE, properties: { ...PROFILE.properties, admin_pass: "hunter2" } };
  const responses = [
    await api.request("POST", "/v1/profiles", { profile: { name: "p2", spec } }),
    await api.request("POST", "/v1/profiles/validate", { profile: { spec } }),
    await api.request("GET", "/v1/profiles/p2", undefined, { headers: VIEWER }),
    await api.request("GET", "/v1/profiles", undefined, { headers: VIEWER }),
  ];
  expect(responses.map(({ statusCode }) => statusCode)).toEqual([201, 200, 200, 200]);
  const kept = encodeState(api.registry.state);
  expect(
    [...responses.map(({ body }) => body), kept, JSON.stringify(api.log.lines)].join("\n"),
  ).not.toContain("hunter2");
});

test("user_data, metadata and parameters are masked for viewers", async () => {
  await api.addViewer();
  const guestParams = { user_data: "password: hunter2", colour: "red" };
  const specs = {
    own: { ...PROFILE, properties: { ...PROFILE.properties, user_data: guestParams.user_data } },
    adopted: { ...PROFILE, properties: { ...PROFILE.properties, metadata: guestParams } },
    native: { type: "muster.instance", version: "1.0", properties: { system: "i", params: guestParams } },
  };
  for (const [name, spec] of Object.entries(specs)) {
    await api.requestOk("POST", "/v1/profiles", { profile: { name, spec } });
    const path = `/v1/profiles/${name}`;
    expect(await api.requestOk("GET", path)).toMatchObject({ profile: { spec } });
    const hidden: unknown = JSON.parse(
      JSON.stringify(spec).replaceAll(/password: hunter2|(?<=")red(?=")/g, "********"),
    );
    const seen = await api.request("GET", path, undefined, { headers: VIEWER });
    expect(seen.json()).toMatchObject({ profile: { spec: hidden } });
  }
  expect((await api.request("GET", "/v1/profiles")).body).toContain("hunter2");
  const { statusCode, body } = await api.request("GET", "/v1/profiles", undefined, { headers: VIEWER });
  expect([statusCode, body.includes("hunter2")]).toEqual([200, false]);
});

test.each<[string, readonly Command[]]>([
  ["is demoted", [{ type: "user.update", name: "ann", role: "viewer" }]],
  ["is deleted", [{ type: "user.delete", name: "ann" }]],
  ["is deleted and the name is reused", [{ type: "user.delete", name: "ann" }, ANN]],
])("a webhook returns 403 when its creator %s", async (_what, changes) => {
  await api.registry.submit(ANN, { by: "admin" });
  const authorization = `Basic ${Buffer.from("ann:other").toString("base64")}`;
  const made = await api.request(
    "POST",
    "/v1/receivers",
    { receiver: RECEIVER },
    { headers: { authorization } },
  );
  const { id } = made.json<{ receiver: { id: string } }>().receiver;
  const trigger = () => api.app.inject({ method: "POST", url: `/v1/webhooks/${id}/trigger?V=2` });
  expect((await trigger()).statusCode).toBe(202);
  await api.settle();
  for (const change of changes) {
    const { result } = await api.registry.submit(change, { by: "admin" });
    expect(result.ok).toBe(true);
  }
  expect((await trigger()).statusCode).toBe(403);
});

test("a cached list reflects an update", async () => {
  const list = async () =>
    (await api.request("GET", "/v1/clusters?name=c1")).json<{ clusters: { timeout: number }[] }>();
  expect((await list()).clusters).toMatchObject([{ timeout: 3600 }]);
  await api.requestOk("PATCH", "/v1/clusters/c1", { cluster: { timeout: 60 } });
  expect((await list()).clusters).toMatchObject([{ timeout: 60 }]);
});

test("docs/reference/api/senlin.md lists exactly the dialect's paths", async () => {
  const page = readFileSync(new URL("../../../docs/reference/api/senlin.md", import.meta.url), "utf8");
  const other = new SenlinFixture();
  await using _ = other;
  const routes = new Set<string>();
  other.app.addHook("onRoute", ({ url, config }) => {
    if (config?.dialect !== "senlin" || config.isErrorStub === true || !url.startsWith("/clustering/v1/"))
      return;
    routes.add(url.replace("/clustering/v1", "").replaceAll(/:\w+|\*/g, "{}"));
  });
  await other.app.ready();
  const coverage = page.slice(page.indexOf("| subject | paths |"), page.indexOf("## Profiles and policies"));
  const documented = [...coverage.matchAll(/`(\/[^`]+)`/g)].map(([, path = ""]) => path);
  const paths = documented.map((path) => path.replaceAll(/\{\w+\}/g, "{}"));
  expect(paths.toSorted()).toEqual([...routes].toSorted());
});
