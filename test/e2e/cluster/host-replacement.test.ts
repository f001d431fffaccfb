import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";

import { AUTH, leaderOf, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import {
  destroyHost,
  configure,
  membersOf,
  nodesOf,
  untilRemoved,
  runBootstrap,
  untilClusterHealthy,
  untilSettled,
  type MemberView,
} from "./cluster-helpers.ts";

// Tests replacing permanently failed hosts in a rack-aware cluster of three. Each test leaves three live members.

let fleet: TestFleet;
let agents: AgentProcess[] = [];

beforeAll(async () => {
  fleet = await TestFleet.create();
  agents = await startIdleAgents(3);
  for (const [i, agent] of agents.entries()) {
    const node = { identity: { rack_id: `rack-${i + 1}` } };
    const { state } = await (i === 0
      ? runBootstrap(agent, "create_cluster", {
          cluster: { name: "test.cluster" },
          policy: { rack_aware: true },
          node,
        })
      : runBootstrap(agent, "join_cluster", { cluster: nodesOf(first(agents)), node }));
    expect(state).toBe("completed");
  }
  await untilClusterHealthy(first(agents), 3);
  await configure(first(agents), { failed_after_ms: 1500 });
});

beforeEach(() => untilSettled(agents));

afterAll(async () => {
  await fleet[Symbol.asyncDispose]();
});

const first = (list: readonly AgentProcess[]): AgentProcess => list[0] as AgentProcess;

const allExcept = (gone: AgentProcess): AgentProcess[] => agents.filter((agent) => agent !== gone);

async function startIdleAgents(count: number): Promise<AgentProcess[]> {
  const made = await Promise.all(Array.from({ length: count }, () => fleet.add()));
  await Promise.all(made.map((agent) => agent.start()));
  return made;
}

async function memberOf(observer: AgentProcess, name: string): Promise<MemberView> {
  const found = (await membersOf(observer)).find((member) => member.name === name);
  if (found === undefined) throw new Error(`${observer.name} knows no ${name}`);
  return found;
}

/** Returns a non-leader voter and its member record. */
async function someFollower(): Promise<{ agent: AgentProcess; member: MemberView }> {
  const leader = await leaderOf(agents);
  const agent = first(allExcept(leader));
  return { agent, member: await memberOf(leader, agent.name) };
}

async function untilFailed(name: string, observer: AgentProcess): Promise<void> {
  await observer.until(
    `${name} counts as failed`,
    async () => (await memberOf(observer, name)).failed_since_ms !== null,
  );
}

test("a replacement inherits a dead host's uid, rack, node and vote, and the old host stays removed", async () => {
  const { agent: dead, member } = await someFollower();
  const observer = first(allExcept(dead));
  expect((await observer.post("/api/v1/zone", { name: "zone" })).status).toBe(200);
  const node = { zone_id: 1, uuid: member.uuid, uri: "dead:3301", cfg: { listen: "0.0.0.0:3301" } };
  expect((await observer.post("/api/v1/registry/node", node)).status).toBe(200);
  await dead.stop("SIGKILL");
  await untilFailed(dead.name, observer);

  const [newcomer, late] = (await startIdleAgents(2)) as [AgentProcess, AgentProcess];
  const cluster = nodesOf(observer);
  const refused = await runBootstrap(newcomer, "join_cluster", {
    cluster,
    node: { identity: { rack_id: "rack-9" } },
  });
  expect(refused).toMatchObject({
    state: "error",
    error_code: "repair_required",
    error_details: {
      failed_nodes: [{ uid: member.uid, rack_id: member.rack_id }],
      replace_candidate: member.uid,
    },
  });
  // A dry run of the join returns the same error.
  const dryRun = await late.post("/v1/bootstrap/validate/join_cluster", {
    action: "join_cluster",
    cluster,
    credentials: { username: "admin@example.com", password: "correct horse battery" },
    node: { identity: { rack_id: "rack-9" } },
  });
  expect([dryRun.status, dryRun.json.bootstrap_status?.error_code ?? dryRun.json.error_code]).toEqual([
    406,
    "repair_required",
  ]);

  // Two hosts claim the same uid concurrently; exactly one succeeds.
  const place = { cluster, node: { identity: { uid: member.uid } } };
  const ends = await Promise.all([newcomer, late].map((agent) => runBootstrap(agent, "join_cluster", place)));
  expect(ends.map(({ state }) => state).toSorted()).toEqual(["completed", "error"]);
  const winner = ends[0]?.state === "completed" ? newcomer : late;
  expect(ends.find(({ state }) => state === "error")?.error_code).toBe("config_error");
  agents = [...allExcept(dead), winner];

  await untilClusterHealthy(observer, 3);
  const replaced = await memberOf(observer, winner.name);
  expect([replaced.uid, replaced.rack_id]).toEqual([member.uid, member.rack_id]);
  expect(replaced.peer).not.toBe(member.peer);
  expect(["voter", "leader"]).toContain(replaced.role);
  const moved = await winner.get(`/api/v1/registry/node/${replaced.uuid}`);
  expect([moved.status, moved.text]).toEqual([200, expect.stringContaining("dead:3301")]);
  expect((await winner.get(`/api/v1/registry/node/${member.uuid}`)).status).toBe(404);
  await winner.until("finds the cluster well", async () => {
    return (await winner.get("/v1/cluster/check")).json.cluster_test_result === true;
  });

  await dead.start();
  expect(await untilRemoved(dead, member.peer)).toContain("was removed");
  expect((await observer.post("/api/v1/zone", { name: "after" })).status).toBe(200);
  expect(await membersOf(observer)).toHaveLength(3);
  await dead.stop();
  await (winner === newcomer ? late : newcomer).stop();
});

test("a leader that lost its disk rejoins under its own uid", async () => {
  const dead = await leaderOf(agents);
  const [observer] = allExcept(dead) as [AgentProcess];
  const before = await memberOf(observer, dead.name);
  expect((await dead.post("/api/v1/zone", { name: "before the disk loss" })).status).toBe(200);
  const zones = (await dead.get("/api/v1/zone")).json.data;
  await destroyHost(dead);
  await dead.start();
  await untilFailed(dead.name, observer);
  const cluster = nodesOf(...allExcept(dead));
  const refused = await runBootstrap(dead, "join_cluster", { cluster });
  expect([refused.error_code, refused.error_details?.["replace_candidate"]]).toEqual([
    "repair_required",
    before.uid,
  ]);
  const other = await runBootstrap(dead, "join_cluster", {
    cluster,
    node: { identity: { uid: before.uid, rack_id: "rack-7" } },
  });
  expect([other.error_code, other.error_details?.["field"]]).toEqual([
    "config_error",
    "node.identity.rack_id",
  ]);
  const done = await runBootstrap(dead, "join_cluster", {
    cluster,
    node: { identity: { uid: before.uid, rack_id: "rack-7", override_rack_id: true } },
  });
  expect(done.state).toBe("completed");
  await untilClusterHealthy(observer, 3);
  expect(await memberOf(observer, dead.name)).toMatchObject({ uid: before.uid, rack_id: "rack-7" });
  expect((await dead.get("/api/v1/zone")).json.data).toEqual(zones);
});

test("a live host cannot be replaced, and repair_policy open allows a plain join despite a failed host", async () => {
  const { agent: dead } = await someFollower();
  const [observer, other] = allExcept(dead) as [AgentProcess, AgentProcess];
  const [newcomer] = (await startIdleAgents(1)) as [AgentProcess];
  const living = await memberOf(observer, other.name);
  const refused = await runBootstrap(newcomer, "join_cluster", {
    cluster: nodesOf(observer),
    node: { identity: { uid: living.uid } },
  });
  expect([refused.error_code, refused.error_details?.["field"]]).toEqual([
    "config_error",
    "node.identity.uid",
  ]);

  await destroyHost(dead);
  await untilFailed(dead.name, observer);
  const { repair_policy } = (await observer.get("/muster/v1/cluster")).json.settings;
  await configure(observer, { repair_policy: "open" });
  const plain = { cluster: nodesOf(observer, other), node: { identity: { rack_id: "rack-5" } } };
  expect((await runBootstrap(newcomer, "join_cluster", plain)).state).toBe("completed");
  const added = await memberOf(newcomer, newcomer.name);
  expect(added.uid).toBeGreaterThan(3);
  await observer.until("the newcomer votes in place of the dead one", async () =>
    ["voter", "leader"].includes((await memberOf(observer, newcomer.name)).role),
  );
  expect((await newcomer.post("/api/v1/zone", { name: "with it" })).status).toBe(200);

  agents = [observer, other, newcomer];
  await configure(observer, { repair_policy });
  await observer.until("has removed the dead host", async () => {
    const path = `/muster/v1/members/${dead.name}?force=true`;
    return [204, 404].includes((await observer.call(path, { method: "DELETE", auth: AUTH })).status);
  });
});
