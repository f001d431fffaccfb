import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "vitest";

import { formCluster, MAIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { runBootstrap } from "./cluster-helpers.ts";

// Tests a mixed-version cluster in which a partitioned host is recovered while the others are alive. Each version must
// keep its own behaviour and interoperate with the other.

let released: ReleasedAgent;
let fleet: TestFleet;

beforeAll(async () => {
  released = await ReleasedAgent.unpack();
});
afterAll(async () => {
  await released[Symbol.asyncDispose]();
});
beforeEach(async () => {
  fleet = await TestFleet.create();
});
afterEach(async () => {
  await fleet[Symbol.asyncDispose]();
});

/**
 * Recovers one host while two hosts on another version are paused, then resumes them. Returns one host from each side
 * of the split.
 */
async function splitByRecovery(living: string, recovered: string): Promise<[AgentProcess, AgentProcess]> {
  const agents = [await fleet.add(), await fleet.add(), await fleet.add()] as const;
  const [first, second, third] = agents;
  for (const agent of [first, second]) agent.main = living;
  third.main = recovered;
  await Promise.all(agents.map((agent) => agent.start()));
  // An old-version host cannot join a cluster of only new hosts, so it must create the cluster.
  await formCluster(living === MAIN ? [third, first, second] : agents);
  await third.stop("SIGKILL");
  await first.until("takes writes", async () => {
    return (await first.post("/api/v1/zone", { name: "kept" })).status === 200;
  });
  for (const agent of [first, second]) agent.signal("SIGSTOP");
  await third.start();
  await third.until("knows no leader", async () => {
    return (await third.get("/muster/v1/status")).json.registry.leader === null;
  });
  expect(await runBootstrap(third, "recover_cluster", {})).toMatchObject({ state: "completed" });
  for (const agent of [first, second]) agent.signal("SIGCONT");
  return [first, third];
}

test("new hosts report a split with a recovered old-version host, and can yield to it", async () => {
  const [first, third] = await splitByRecovery(MAIN, released.main);
  await first.until("names the other side", async () => {
    return (await first.get("/muster/v1/status")).json?.cluster?.split?.host === third.name;
  });
  expect((await first.get("/api/v1/zone")).text).toContain("kept");
  await first.until("hears its majority again", async () => {
    return (await first.get("/muster/v1/status")).json.registry.quorum;
  });
  const { status, json } = await first.post("/muster/v1/cluster/yield", undefined);
  expect([status, json.incarnation, json.hosts?.length], JSON.stringify(json)).toEqual([200, 2, 2]);
  expect((await third.post("/api/v1/zone", { name: "goes on" })).status).toBe(200);
});

test("old-version hosts yield automatically to a recovered new host", async () => {
  const [first, third] = await splitByRecovery(released.main, MAIN);
  await first.until("is out of the cluster", async () => (await first.bootstrapState()) === "idle");
  expect((await first.get("/v1/bootstrap")).text).toContain("recovered without this host (incarnation 2)");
  expect((await third.post("/api/v1/zone", { name: "goes on" })).status).toBe(200);
});
