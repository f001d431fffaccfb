import { stat } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { AUTH, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { call } from "#test/support/clients/http-client.ts";

import { untilSettled } from "./cluster-helpers.ts";

// Tests a cluster of three agents with real processes, libp2p and disks. This file is part of `npm test`, so tests
// that start more agents or wait for an election belong elsewhere.

let fleet: TestFleet;
let agents: AgentProcess[];
const at = (index: number): AgentProcess => agents[index] as AgentProcess;

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(3);
  expect((await at(0).post("/api/v1/zone", { name: "zone 1" })).json.data.id).toBe(1);
  await untilSettled(agents);
});

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

describe("a new cluster of three", () => {
  test("each agent reports a completed bootstrap, a unique uid and its hardware", async () => {
    const uids: number[] = [];
    for (const agent of agents) {
      const { json } = await agent.get("/v1/bootstrap");
      expect(json.bootstrap_status.state).toBe("completed");
      expect(json.bootstrap_status.start_time).toMatch(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ$/);
      expect(json.local_node_info.cores).toBeGreaterThan(0);
      expect(json.local_node_info.total_memory).toBeGreaterThan(64 * 1024 * 1024);
      expect(json.local_node_info.available_addrs).toEqual(json.local_node_info.available_addresses);
      uids.push(json.local_node_info.uid);
    }
    expect(uids.toSorted((a, b) => a - b)).toEqual([1, 2, 3]);
  });

  test("credentials are required once there is a cluster", async () => {
    for (const agent of agents) {
      expect((await agent.call("/v1/bootstrap")).status).toBe(401);
      expect((await agent.call("/api/v1/zone")).status).toBe(401);
      expect((await agent.call("/api/v1/zone", { auth: "admin@example.com:wrong" })).status).toBe(401);
      expect((await agent.call("/muster/v1/health/live")).status).toBe(200);
    }
  });

  test("a member rejects bootstrap requests", async () => {
    expect((await at(1).create()).status).toBe(401);
    const again = await at(1).post("/v1/bootstrap/create_cluster", {
      action: "create_cluster",
      cluster: { name: "other" },
      credentials: { username: "a", password: "long enough" },
    });
    expect(again.status).toBe(409);
  });

  test("a zone written through one agent is read from the others", async () => {
    const before = (await at(1).get("/api/v1/zone?consistency=linearizable")).json.data as unknown[];
    const zone = { id: before.length + 1, name: "replicated" };
    const written = await at(1).post("/api/v1/zone", { name: zone.name });
    expect(written.status).toBe(200);
    expect(written.json).toMatchObject({
      status: true,
      data: zone,
      error: { code: 0, message: "ok" },
    });
    const index = Number(written.headers["x-muster-index"]);
    expect(index).toBeGreaterThan(0);
    for (const agent of agents) {
      const read = await agent.get(`/api/v1/zone/${zone.id}?min_index=${index}`);
      expect(read.json.data).toEqual([zone]);
      expect(Number(read.headers["x-muster-index"])).toBeGreaterThanOrEqual(index);
      expect(read.headers["x-muster-leader"]).toBeTruthy();
      expect(Number(read.headers["x-muster-age-ms"])).toBeGreaterThanOrEqual(0);
    }
    for (const agent of agents) {
      const read = await agent.get("/api/v1/zone?consistency=linearizable");
      expect(read.status).toBe(200);
      expect(read.json.data).toEqual([...before, zone]);
    }
  });

  test("every agent rejects a duplicate zone, and concurrently created zones get distinct ids", async () => {
    for (const agent of agents) {
      const refused = await agent.post("/api/v1/zone", { name: "zone 1" });
      expect(refused.status).toBe(409);
      expect(refused.json).toMatchObject({ status: false, error: { message: "zone_exists" } });
    }
    const created = await Promise.all(
      Array.from({ length: 30 }, (_, i) => at(i % 3).post("/api/v1/zone", { name: `parallel ${i}` })),
    );
    expect(created.map(({ status }) => status)).toEqual(created.map(() => 200));
    expect(new Set(created.map(({ json }) => json.data.id)).size).toBe(30);
  });

  test("a repeated idempotency key applies once and returns the same response", async () => {
    const headers = { "idempotency-key": "e2e-key-1" };
    const first = await at(0).post("/api/v1/zone", { name: "keyed" }, headers);
    const second = await at(2).post("/api/v1/zone", { name: "keyed" }, headers);
    expect([first.status, second.status]).toEqual([200, 200]);
    expect(second.json.data).toEqual(first.json.data);
    const misused = await at(1).post("/api/v1/zone", { name: "another" }, headers);
    expect(misused.status).toBeGreaterThanOrEqual(400);
  });

  test("of two concurrent updates with the same ETag, one succeeds and the other gets 412", async () => {
    const { id } = (await at(0).post("/api/v1/zone", { name: "contested" })).json.data as { id: number };
    const path = `/api/v1/zone/${id}`;
    for (const rivals of [
      [0, 1],
      [1, 2],
      [2, 0],
    ]) {
      const { headers } = await at(1).get(`${path}?consistency=linearizable`);
      const responses = await Promise.all(
        rivals.map((index) =>
          at(index).call(path, {
            method: "PUT",
            auth: AUTH,
            headers: { "if-match": String(headers.etag) },
            body: { name: `contested, held by ${at(index).name}, ${String(headers.etag)}` },
          }),
        ),
      );
      expect(responses.map(({ status }) => status).toSorted((a, b) => a - b)).toEqual([200, 412]);
    }
  });

  test("each agent counts as one detected node until it is registered", async () => {
    const detected = await at(2).get("/api/v1/registry/nodes/new");
    const mine = (detected.json.data as { uuid: string; hostname: string }[]).find(
      (n) => n.hostname === at(0).name,
    );
    expect(detected.json.data).toHaveLength(3);
    expect(mine).toBeDefined();
    const registered = await at(1).post("/api/v1/registry/node", {
      zone_id: 1,
      uuid: mine?.uuid,
      uri: "host-1:3301",
      user: "user1:pass1",
      repl_user: "repl:pass",
      cfg: { listen: "0.0.0.0:3301" },
    });
    expect(registered.status).toBe(200);
    const index = String(registered.headers["x-muster-index"]);
    const left = await at(0).get(`/api/v1/registry/nodes/new?min_index=${index}`);
    expect(left.json.data).toHaveLength(2);
    const inUse = await at(0).call("/api/v1/zone/1", { method: "DELETE", auth: AUTH });
    expect(inUse.json.error.message).toBe("zone_in_use");
  });

  test("every agent serves every host's facts", async () => {
    for (const agent of agents) {
      for (const { name } of agents) {
        await agent.until(`has the facts of ${name}`, async () => {
          const { json } = await agent.get(`/muster/v1/hosts/${name}`);
          return (json?.facts?.static?.cpu?.cores ?? 0) > 0;
        });
      }
    }
  });

  test("plain HTTP serves the API, and the Unix socket is not world-accessible", async () => {
    const plain = await call(`${at(0).plainUrl}/api/v1/zone/1`, { auth: AUTH });
    expect(plain.json.data[0].name).toBe("zone 1");
    const mode = (await stat(join(at(0).dir, "muster.sock"))).mode & 0o777;
    expect(mode & 0o007).toBe(0);
  });

  test("logs do not contain the administrator's password", () => {
    for (const agent of agents) expect(agent.output).not.toContain("correct horse battery");
  });
});
