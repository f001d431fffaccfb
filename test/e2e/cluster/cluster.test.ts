import { once } from "node:events";
import { stat } from "node:fs/promises";
import { request, type IncomingMessage } from "node:http";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import {
  AUTH,
  leaderOf,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { basic, call } from "#test/support/clients/http-client.ts";

// Tests a cluster of three agents, later four, with real processes, libp2p and disks. Tests run in order and share
// state.

let fleet: TestFleet;
let agents: AgentProcess[];
const at = (index: number): AgentProcess => agents[index] as AgentProcess;

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(3);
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
      credentials: { username: "a", password: "b" },
    });
    expect(again.status).toBe(409);
  });

  test("a zone written through one agent is read from the others", async () => {
    const written = await at(1).post("/api/v1/zone", { name: "zone 1" });
    expect(written.status).toBe(200);
    expect(written.json).toMatchObject({
      status: true,
      data: { id: 1, name: "zone 1" },
      error: { code: 0, message: "ok" },
    });
    const index = Number(written.headers["x-muster-index"]);
    expect(index).toBeGreaterThan(0);
    for (const agent of agents) {
      const read = await agent.get(`/api/v1/zone/1?min_index=${index}`);
      expect(read.json.data).toEqual([{ id: 1, name: "zone 1" }]);
      expect(Number(read.headers["x-muster-index"])).toBeGreaterThanOrEqual(index);
      expect(read.headers["x-muster-leader"]).toBeTruthy();
      expect(Number(read.headers["x-muster-age-ms"])).toBeGreaterThanOrEqual(0);
    }
    for (const agent of agents) {
      const read = await agent.get("/api/v1/zone?consistency=linearizable");
      expect(read.status).toBe(200);
      expect(read.json.data).toEqual([{ id: 1, name: "zone 1" }]);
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

describe("joining", () => {
  test("a wrong password ends in access_denied, and the joiner can try again", async () => {
    const joiner = await fleet.add();
    agents.push(joiner);
    await joiner.start();
    expect((await joiner.join([at(0)], { username: "admin@example.com", password: "wrong" })).status).toBe(
      200,
    );
    const failed = await joiner.untilState("error");
    expect(failed.json.bootstrap_status.error_code).toBe("access_denied");
    await at(1).until("has the refusal in its audit", async () =>
      /"mesh"[^}]*"login.refused"/.test((await at(1).get("/muster/v1/audit")).text),
    );

    expect((await joiner.join([at(1)])).status).toBe(200);
    await joiner.untilState("completed");
    const uid = (await joiner.get("/v1/bootstrap")).json.local_node_info.uid;
    expect(uid).toBe(4);
  });

  test("an unreachable node fails with connect_error and the address tried", async () => {
    const lonely = await fleet.add();
    await lonely.start();
    const unstarted = await fleet.add();
    expect((await lonely.join([unstarted])).status).toBe(200);
    const failed = await lonely.untilState("error");
    expect(failed.json.bootstrap_status.error_code).toBe("connect_error");
    expect(failed.text).toContain(unstarted.address);
    await lonely.stop();
  });

  test("the fourth agent becomes a non-voting standby and serves reads and writes", async () => {
    const fourth = at(3);
    await untilVoters(agents, 3);
    await fourth.until("stands by", async () => {
      const { members } = (await fourth.get("/muster/v1/members")).json;
      const all = members as { name: string; role: string }[];
      return all.find(({ name }) => name === fourth.name)?.role === "standby";
    });
    const written = await fourth.post("/api/v1/zone", { name: "by the fourth" });
    expect(written.status).toBe(200);
    const index = String(written.headers["x-muster-index"]);
    const everywhere = await Promise.all(
      agents.map((agent) => agent.get(`/api/v1/zone/${written.json.data.id}?min_index=${index}`)),
    );
    for (const response of everywhere) expect(response.json.data[0].name).toBe("by the fourth");
    const strict = await fourth.get("/api/v1/zone?consistency=linearizable");
    expect(strict.status).toBe(200);
    expect((await fourth.get("/muster/v1/status")).json.registry.role).toBe("learner");
  });
});

describe("stop and start", () => {
  test("on SIGTERM the leader transfers leadership, finishes in-flight requests and exits with 0", async () => {
    const leader = await leaderOf(agents);
    // A request with an unfinished body keeps the leader from exiting.
    const body = JSON.stringify({ name: "begun before the end" });
    const inFlight = request(`${leader.plainUrl}/api/v1/zone`, {
      method: "POST",
      headers: {
        authorization: basic(AUTH),
        "content-type": "application/json",
        "content-length": body.length,
        expect: "100-continue",
      },
    });
    inFlight.flushHeaders();
    await once(inFlight, "continue");
    const responded = once(inFlight, "response") as Promise<[IncomingMessage]>;
    responded.catch(() => undefined); // The promise is awaited below.
    const code = leader.stop("SIGTERM");
    const rest = agents.filter((agent) => agent !== leader);
    const next = await leaderOf(rest);
    expect(leader.running).toBe(true);
    inFlight.end(body);
    const [{ statusCode }] = await responded;
    expect(statusCode).toBe(200);
    expect(await code).toBe(0);
    expect((await next.post("/api/v1/zone", { name: "while one is away" })).status).toBe(200);
    await leader.start();
    await leader.until("has caught up", async () => {
      const zones = (await leader.get("/api/v1/zone")).json?.data as { name: string }[] | undefined;
      return zones?.some(({ name }) => name === "while one is away") ?? false;
    });
  });

  test("the cluster recovers after all agents are killed and restarted", async () => {
    const before = (await at(0).get("/api/v1/zone?consistency=linearizable")).json.data;
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    await Promise.all(agents.map((agent) => agent.start()));
    await leaderOf(agents);
    for (const agent of agents) {
      await agent.until("serves the registry again", async () => {
        const response = await agent.get("/api/v1/zone?consistency=linearizable");
        return response.status === 200 && JSON.stringify(response.json.data) === JSON.stringify(before);
      });
    }
    expect((await at(2).post("/api/v1/zone", { name: "after the power cut" })).status).toBe(200);
  });

  test("without a quorum, reads succeed and writes fail with 503 naming the missing hosts", async () => {
    const [alive, ...others] = agents as [AgentProcess, ...AgentProcess[]];
    await Promise.all(others.map((agent) => agent.stop("SIGKILL")));
    await alive.until("knows that the majority is gone", async () => {
      const response = await alive.post("/api/v1/zone", { name: `never ${Date.now()}` });
      return (
        response.status === 503 &&
        response.headers["retry-after"] !== undefined &&
        /host-\d/.test(response.text)
      );
    });
    const read = await alive.get("/api/v1/zone");
    expect(read.status).toBe(200);
    expect(read.json.data.length).toBeGreaterThan(30);
    const strict = await alive.get("/api/v1/zone?consistency=linearizable");
    expect(strict.status).toBe(503);
    await Promise.all(others.map((agent) => agent.start()));
    await alive.until("takes writes again", async () => {
      return (await alive.post("/api/v1/zone", { name: `again ${Date.now()}` })).status === 200;
    });
  });
});
