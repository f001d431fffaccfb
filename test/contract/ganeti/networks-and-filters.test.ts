import { afterEach, beforeEach, expect, test } from "vitest";

import { GanetiCluster, type Recording, type GanetiResponse } from "./ganeti-fixture.ts";

// Network and job filter behaviour that the Ganeti recordings do not cover. See docs/reference/api/ganeti.md.

let cluster: GanetiCluster;
beforeEach(async () => {
  cluster = await GanetiCluster.start();
});
afterEach(async () => {
  await cluster[Symbol.asyncDispose]();
});

const send = (method: Recording["method"], path: string, body?: unknown): Promise<GanetiResponse> =>
  cluster.request({ method, path, user: "writer", body });

async function job(reply: GanetiResponse): Promise<Record<string, unknown>> {
  expect(reply.status, reply.text).toBe(200);
  return (await cluster.job(reply.answer)).answer as never;
}

test("an address pool reserves the hosts' addresses", async () => {
  const body = { name: "inner", network: "10.77.0.0/29", add_reserved_ips: ["10.77.0.6"] };
  const { oplog } = await job(await send("POST", "/2/networks", body));
  expect(JSON.stringify(oplog)).toContain("Reserved IP address of node 'node2.gnt.test' (10.77.0.2)");
  const read = async () => (await send("GET", "/2/networks/inner")).answer;
  expect(await read()).toMatchObject({ map: "XXXX..XX", free_count: 2, gateway: null });
  await job(await send("PUT", "/2/networks/inner/modify", { remove_reserved_ips: ["10.77.0.6"] }));
  await job(await send("PUT", "/2/networks/inner/modify", { gateway: "10.77.0.5", mac_prefix: "AA:00:01" }));
  expect(await read()).toMatchObject({ map: "XXXX.X.X", gateway: "10.77.0.5", mac_prefix: "aa:00:01" });
  await job(await send("PUT", "/2/networks/inner/modify", { gateway: "none" }));
  expect(await read()).toMatchObject({ map: "XXXX...X", gateway: null });
});

test.each([
  [{ network: "10.0.0.0/8" }, "at most"],
  [{ network: "10.0.0.1/24" }, "not an IPv4 subnet"],
  [{ network: "10.0.0.0/24", gateway: "10.0.1.1" }, "does not contain 10.0.1.1"],
  [{ network: "10.0.0.0/24", mac_prefix: "nonsense" }, "MAC address prefix"],
])("rejects the network %j", async (body, says) => {
  const { status, opresult } = await job(await send("POST", "/2/networks", { name: "n", ...body }));
  expect([status, JSON.stringify(opresult)]).toEqual(["error", expect.stringContaining(says)]);
});

test("deleting a group removes its network connections", async () => {
  await job(await send("POST", "/2/groups", { name: "hall" }));
  await job(await send("POST", "/2/networks", { name: "n", network: "192.0.2.0/24" }));
  const how = { group_name: "hall", network_mode: "openvswitch", network_link: "sw", network_vlan: "100" };
  await job(await send("PUT", "/2/networks/n/connect", how));
  expect((await send("GET", "/2/networks/n")).answer).toMatchObject({
    group_list: [["hall", "openvswitch", "sw", "100"]],
  });
  await job(await send("DELETE", "/2/groups/hall"));
  expect((await send("GET", "/2/networks/n")).answer).toMatchObject({ group_list: [] });
  expect(await job(await send("DELETE", "/2/networks/n"))).toMatchObject({ status: "success" });
});

test("a REJECT filter cancels new jobs but can still be deleted", async () => {
  const drain = { priority: 0, predicates: [["jobid", [">", "id", "watermark"]]], action: "REJECT" };
  const uuid = String((await send("POST", "/2/filters", drain)).answer);
  const rejected = await job(await send("PUT", "/2/tags?tag=x"));
  expect(rejected).toMatchObject({ status: "canceled", opresult: ["Job canceled by request"] });
  expect((await send("DELETE", `/2/filters/${uuid}`)).status).toBe(200);
  expect(await job(await send("PUT", "/2/tags?tag=x"))).toMatchObject({ status: "success" });
  const limited = { action: ["RATE_LIMIT", 3] };
  await send("PUT", `/2/filters/${uuid}`, limited);
  expect((await send("GET", `/2/filters/${uuid}`)).answer).toMatchObject({ ...limited, priority: 0 });
});

test.each([
  [{ predicates: [["jobid", ["~", "id", 1]]] }],
  [{ predicates: [["colour", ["=", "id", 1]]] }],
  [{ action: "LATER" }],
  [{ priority: -1 }],
  [["PAUSE"]],
])("the filter %j is refused", async (body) => {
  expect((await send("POST", "/2/filters", body)).status).toBe(400);
});

test.each([
  [["__proto__", "id", 1]],
  [["!", ["valueOf", "id", 1]]],
  [[{ toString: 1 }, "id", 1]],
  [["=~", "id", { toString: 1 }]],
])("%j is refused as a predicate and as a query", async (qfilter) => {
  expect((await send("POST", "/2/filters", { predicates: [["jobid", qfilter]] })).status).toBe(400);
  expect((await send("PUT", "/2/query/job", { fields: ["id"], qfilter })).status).toBe(400);
});

test("a job query supports a filter and the archived field", async () => {
  await job(await send("PUT", "/2/tags?tag=x"));
  const { answer: response } = await send("PUT", "/2/query/job", {
    fields: ["id", "status", "summary", "archived", "oppriority"],
    qfilter: ["=", "status", "success"],
  });
  expect(response).toMatchObject({
    data: [
      [
        [0, 1],
        [0, "success"],
        [0, ["TAGS_SET"]],
        [0, false],
        [0, [0]],
      ],
    ],
  });
});
