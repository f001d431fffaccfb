import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";

import {
  AUTH,
  leaderOf,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import type { ApiResponse } from "#test/support/clients/http-client.ts";

import { membersOf, untilSettled, type MemberView } from "./cluster-helpers.ts";

// Tests hosts leaving and rejoining a real cluster of four. Each test restores all members.

let fleet: TestFleet;
let agents: AgentProcess[] = [];

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await fleet.startCluster(4);
});

beforeEach(() => untilSettled(agents));

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

async function memberOf(agent: AgentProcess, name: string): Promise<MemberView | undefined> {
  return (await membersOf(agent)).find((member) => member.name === name);
}

const remove = (by: AgentProcess, name: string, query = ""): Promise<ApiResponse> =>
  by.call(`/muster/v1/members/${name}${query}`, { method: "DELETE", auth: AUTH });

const others = (but: AgentProcess): AgentProcess[] => agents.filter((agent) => agent !== but);

const first = (list: readonly AgentProcess[]): AgentProcess => list[0] as AgentProcess;

/** Returns an agent with the given role, once the leader reports four live members and three voters. */
async function agentWithRole(role: string): Promise<AgentProcess> {
  const leader = await leaderOf(agents);
  let found: AgentProcess | undefined;
  await leader.until(`sees a whole cluster and a ${role}`, async () => {
    const members = await membersOf(leader);
    const whole = members.length === 4 && members.every(({ liveness }) => liveness === "alive");
    const voting = members.filter((member) => ["leader", "voter"].includes(member.role)).length;
    const name = members.find((member) => member.role === role)?.name;
    found = agents.find((agent) => agent.name === name);
    return whole && voting === 3 && found !== undefined;
  });
  return found as AgentProcess;
}

/** Waits until the agent is `idle` with a new peer id, and returns the reported reason. */
async function untilReset(agent: AgentProcess, before: string): Promise<string> {
  await agent.until("is idle under another peer id", async () => {
    const { status, json } = await agent.call("/muster/v1/mesh");
    return status === 200 && json.peer_id !== before && (await agent.bootstrapState()) === "idle";
  });
  return String((await agent.get("/v1/bootstrap")).json.bootstrap_status.reason);
}

async function rejoin(agent: AgentProcess, sponsor: AgentProcess): Promise<void> {
  expect((await agent.join([sponsor])).status).toBe(200);
  await agent.untilState("completed");
}

test("the fourth agent becomes a non-voting standby and serves reads and writes", async () => {
  const fourth = await agentWithRole("standby");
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

test("any agent accepts a leadership transfer request", async () => {
  const to = await agentWithRole("voter");
  const asked = await agentWithRole("standby");
  const response = await asked.post("/muster/v1/leader", { to: to.name });
  expect([response.status, response.json.leader]).toEqual([200, to.name]);
  expect((await asked.post("/api/v1/zone", { name: "under another" })).status).toBe(200);
  for (const agent of agents) {
    await agent.until(`knows that ${to.name} leads`, async () => {
      return (await memberOf(agent, to.name))?.role === "leader";
    });
  }

  const unknown = await asked.post("/muster/v1/leader", { to: "nobody" });
  expect(unknown.status).toBe(404);
});

test("a host is marked failed after the grace period, and unmarked when it returns", async () => {
  const leader = await leaderOf(agents);
  const patched = await leader.call("/muster/v1/cluster", {
    method: "PATCH",
    auth: AUTH,
    body: { settings: { failed_after_ms: 3000 } },
  });
  expect(patched.json.settings.failed_after_ms).toBe(3000);
  const lost = first(others(leader));
  await lost.stop("SIGKILL");
  for (const agent of others(lost)) {
    await agent.until(`counts ${lost.name} as failed, and nobody else`, async () => {
      const { failed } = (await agent.get("/muster/v1/status")).json.cluster;
      return (failed as string[]).join() === lost.name;
    });
    expect((await memberOf(agent, lost.name))?.failed_since_ms).toEqual(expect.any(Number));
  }
  await lost.start();
  await lost.until("is counted as well again", async () => {
    const own = await memberOf(lost, lost.name);
    return own !== undefined && own.failed_since_ms === null;
  });
  await leader.call("/muster/v1/cluster", {
    method: "PATCH",
    auth: AUTH,
    body: { settings: { failed_after_ms: 60_000 } },
  });
});

test("a dead voter is removed and replaced, then detects its removal on restart and rejoins", async () => {
  const leader = await leaderOf(agents);
  const dead = await agentWithRole("voter");
  const spare = await agentWithRole("standby");
  const before = (await memberOf(leader, dead.name)) as MemberView;
  await dead.stop("SIGKILL");
  const alive = others(dead);
  await leader.until(`knows that ${dead.name} is dead`, async () => {
    return (await memberOf(leader, dead.name))?.liveness === "dead";
  });

  expect((await remove(leader, dead.name)).status).toBe(204);
  await untilVoters(alive, 3);
  expect((await memberOf(leader, spare.name))?.role).toMatch(/^(voter|leader)$/);
  expect((await spare.post("/api/v1/zone", { name: "without it" })).status).toBe(200);

  await dead.start();
  expect(await untilReset(dead, before.peer)).toContain("was removed from its cluster");
  expect((await dead.get("/muster/v1/status")).json.bootstrap.reason).toContain(
    "was removed from its cluster",
  );
  await rejoin(dead, spare);
  const after = (await memberOf(dead, dead.name)) as MemberView;
  expect([after.uuid, after.peer === before.peer]).toEqual([before.uuid, false]);
  expect((await dead.post("/api/v1/zone", { name: "with it" })).status).toBe(200);
});

test("removing a live member requires force, and resets it to idle", async () => {
  const leader = await leaderOf(agents);
  const removed = first(others(leader));
  const before = (await memberOf(leader, removed.name)) as MemberView;
  const refused = await remove(leader, removed.name);
  expect([refused.status, refused.json.error.code]).toEqual([409, "change_refused"]);
  expect((await remove(leader, removed.name, "?force=true")).status).toBe(204);
  expect(await untilReset(removed, before.peer)).toContain("was removed from its cluster");
  await untilVoters(others(removed), 3);
  await rejoin(removed, leader);
  expect(await membersOf(removed)).toHaveLength(4);
});

test("a removed host accepts a join request as soon as it reports idle", async () => {
  const leader = await leaderOf(agents);
  const removed = first(others(leader));
  const longPollPath = "/v1/bootstrap?wait=10s&state=completed";
  // The long poll returns at the moment of removal, before the agent restarts with a new identity.
  const idle = removed.until("tells that it is idle", async () => {
    return (await removed.get(longPollPath)).json?.bootstrap_status?.state === "idle";
  });
  expect((await remove(leader, removed.name, "?force=true")).status).toBe(204);
  await idle;
  await rejoin(removed, leader);
});

test("a leaving leader is replaced, keeps its nodes, and rejoins with the same uuid and a new key", async () => {
  const leader = await leaderOf(agents);
  const rest = others(leader);
  const before = (await memberOf(leader, leader.name)) as MemberView;
  expect((await leader.post("/api/v1/zone", { name: "zone" })).status).toBe(200);
  const node = { zone_id: 1, uuid: before.uuid, uri: "host:3301", cfg: {} };
  expect((await leader.post("/api/v1/registry/node", node)).status).toBe(200);

  const left = await leader.post("/muster/v1/leave", undefined);
  expect([left.status, left.json]).toEqual([
    200,
    expect.objectContaining({ cluster: "test.cluster", state: "idle" }),
  ]);
  expect(await untilReset(leader, before.peer)).toContain("left its cluster");
  await untilVoters(rest, 3);
  await first(rest).until("has let it go", async () => {
    const left = await membersOf(first(rest));
    return left.length === 3 && !left.some(({ name }) => name === leader.name);
  });
  expect((await first(rest).post("/api/v1/zone", { name: "after" })).status).toBe(200);
  expect((await first(rest).get(`/api/v1/registry/node/${before.uuid}`)).status).toBe(200);

  const files = await readdir(leader.dir);
  expect(files).toContain("peer-key.retired.json");
  expect((await stat(join(leader.dir, "peer-key.retired.json"))).mode & 0o077).toBe(0);

  await rejoin(leader, first(rest));
  const after = (await memberOf(first(rest), leader.name)) as MemberView;
  expect(after.uuid).toBe(before.uuid);
  expect(after.peer).not.toBe(before.peer);
  expect(after.uid).toBeGreaterThan(before.uid);
  expect((await leader.post("/api/v1/zone", { name: "back" })).status).toBe(200);
});
