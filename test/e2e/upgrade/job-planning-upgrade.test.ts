import { expect, test } from "vitest";

import { PREVIOUS_LEVEL, SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { MAIN, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { expectAgreement, expectNoDivergence, makeLeader, untilLevel } from "./upgrade-helpers.ts";

// Tests that a cluster of old and new agents plans and runs jobs throughout a rolling upgrade.

const IMAGES = JSON.stringify([{ name: "nothing", kind: "fake" }]);
const PROFILE = { type: "muster.instance", version: "1.0", properties: { system: "nothing", memory: 16 } };

/** Requests an instance through the agent and returns the response. */
function requestInstance(agent: AgentProcess, name: string): ReturnType<AgentProcess["post"]> {
  const spec = { mode: "create", os: "nothing", hypervisor: "fake", disk_template: "diskless" };
  const rest = { disks: [], nics: [{}], beparams: { memory: 128 } };
  return agent.post("/2/instances", { __version__: 1, ...spec, ...rest, name });
}

/** Creates an instance and a group node through every agent concurrently, and expects all to succeed. */
async function expectOrders(agents: readonly AgentProcess[], round: string): Promise<void> {
  await Promise.all(
    agents.map(async (agent) => {
      const name = `${round}-${agent.name}`;
      const { status, json, text } = await requestInstance(agent, name);
      expect(status, text).toBe(200);
      const node = { name: `node-${name}`, profile_id: "p" };
      const created = await agent.post("/clustering/v1/nodes", { node });
      expect(created.status, created.text).toBe(202);
      await agent.until(`${name} is made`, async () => {
        const job = (await agent.get(`/2/jobs/${String(json)}`)).json as {
          status: string;
          opresult: unknown;
        };
        expect(job.status, JSON.stringify(job.opresult)).not.toBe("error");
        return job.status === "success";
      });
      await agent.until(`node-${name} is there`, async () => {
        const { json: found } = await agent.get(`/clustering/v1/nodes/node-${name}`);
        expect(found.node?.status, JSON.stringify(found)).not.toBe("ERROR");
        return found.node?.status === "ACTIVE";
      });
    }),
  );
}

test("old and new agents execute the orders that either has accepted or planned", async () => {
  await using released = await ReleasedAgent.unpack();
  await using fleet = await TestFleet.create({ main: released.main, env: { MUSTER_IMAGES: IMAGES } });
  const agents = await fleet.startCluster(3);
  const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  const upgrade = async (agent: AgentProcess): Promise<void> => {
    expect(await agent.stop()).toBe(0);
    agent.main = MAIN;
    await agent.start();
    await untilClusterHealthy(agent, agents.length);
  };
  await untilLevel(agents, PREVIOUS_LEVEL);

  await upgrade(third);
  const created = await third.post("/clustering/v1/profiles", { profile: { name: "p", spec: PROFILE } });
  expect(created.status, created.text).toBe(201);
  for (const leader of [second, third]) {
    await makeLeader(leader);
    await expectOrders(agents, `led-by-${leader.name}`);
  }
  for (const agent of [first, second]) await upgrade(agent);
  await untilLevel(agents, SUPPORTED_LEVEL);
  await expectOrders(agents, "upgraded");

  await expectAgreement(agents);
  expectNoDivergence(agents);
});
