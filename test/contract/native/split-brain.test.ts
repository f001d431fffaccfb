import { Value } from "typebox/value";
import { afterEach, beforeEach, expect, test } from "vitest";

import { AgentStatus, YieldedCluster } from "#shared/contract/native-api.ts";
import { ADMIN, FakeApi, VIEWER } from "#test/support/fakes/fake-api.ts";

// Tests how the native API reports and resolves two live incarnations of one cluster (split brain). See
// docs/reference/api/native.md.

let api: FakeApi;
beforeEach(async () => {
  api = new FakeApi();
  await api.createCluster();
});
afterEach(async () => {
  await api[Symbol.asyncDispose]();
});

function send(method: "GET" | "POST", path: string, headers: Record<string, string> = ADMIN) {
  return api.app.inject({ method, url: `/muster/v1/${path}`, headers });
}

test("the status names the other incarnation and one of its hosts", async () => {
  expect((await send("GET", "status")).json().cluster.split).toBeNull();
  api.split = { incarnation: 2, peer: await api.addMember(), partedAt: 7 };
  const status = (await send("GET", "status")).json();
  expect(Value.Check(AgentStatus, status)).toBe(true);
  expect(status.cluster.split).toEqual({ incarnation: 2, host: "host-2" });
});

test("an administrator can make this incarnation yield", async () => {
  const onlyHere = { entries: 3, records: ["zones/hall 3"], more: 0 };
  api.yielded = {
    to: 2,
    hosts: [
      { host: "host-1", backup: "/a", onlyHere },
      { host: "host-3", backup: "/b", onlyHere: null },
    ],
    notReached: ["host-4"],
  };
  const response = await send("POST", "cluster/yield");
  expect([response.statusCode, Value.Check(YieldedCluster, response.json())]).toEqual([200, true]);
  expect(response.json()).toEqual({
    cluster: "my.cluster",
    incarnation: 2,
    hosts: [
      { host: "host-1", backup: "/a", only_here: onlyHere },
      { host: "host-3", backup: "/b", only_here: null },
    ],
    not_reached: ["host-4"],
  });
});

test("yield requires an administrator and another incarnation", async () => {
  await api.addViewer();
  expect((await send("POST", "cluster/yield", VIEWER)).statusCode).toBe(403);
  expect((await send("POST", "cluster/yield", {})).statusCode).toBe(401);
  const response = await send("POST", "cluster/yield");
  expect([response.statusCode, response.json().error.code]).toEqual([409, "change_refused"]);
});
