import { expect, test } from "vitest";

import { levelOfVersion, SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import {
  formCluster,
  MAIN,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { expectAgreement, expectNoDivergence, makeLeader, untilLevel } from "./upgrade-helpers.ts";

// Tests that a cluster mixing several agent versions plans and runs jobs throughout a rolling upgrade.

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

test("agents of each version execute orders submitted through any other version", async () => {
  await using oldest = await ReleasedAgent.unpack("0.1.0");
  await using older = await ReleasedAgent.unpack("0.2.0");
  await using releases = new AsyncDisposableStack();
  await using fleet = await TestFleet.create({ main: oldest.main });
  const agents = await Promise.all([1, 2, 3].map(() => fleet.add()));
  const [first, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  const replace = async (agent: AgentProcess, main: string): Promise<void> => {
    expect(await agent.stop()).toBe(0);
    agent.main = main;
    // Set `MUSTER_SYSTEMS` only on upgrade, because 0.1.0 rejects unknown settings.
    agent.env["MUSTER_SYSTEMS"] = IMAGES;
    await agent.start();
  };
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);

  await replace(second, older.main);
  await replace(third, MAIN);
  // Retry, because the restarted agent may not have discovered its peers yet.
  await third.until("names who is too old", async () => {
    const { status, text } = await requestInstance(third, "early");
    expect(status, text).toBe(503);
    return text.includes(first.name);
  });

  await replace(first, older.main);
  await untilLevel(agents, 2);
  const created = await third.post("/clustering/v1/profiles", { profile: { name: "p", spec: PROFILE } });
  expect(created.status, created.text).toBe(201);
  for (const leader of [second, third]) {
    await makeLeader(leader);
    await expectOrders(agents, `led-by-${leader.name}`);
  }
  await third.until("says that the other agent cannot tell what an instance uses", async () =>
    (await third.get("/muster/v1/instances/usage")).text.includes(
      "the agent on the instance's host is too old",
    ),
  );
  await replace(first, MAIN);
  await untilVoters(agents, agents.length);
  // Two agents per round, because hosts with two CPUs have room for only 24 instances.
  await expectOrders([first, second], "with-one-of-0-2");
  for (const version of ["0.4.0", "0.5.0"] as const) {
    const later = releases.use(await ReleasedAgent.unpack(version));
    await replace(second, later.main);
    await untilLevel(agents, levelOfVersion(version));
    await makeLeader(second);
    await expectOrders([first], `led-at-level-${levelOfVersion(version)}`);
  }
  await replace(second, MAIN);
  await untilLevel(agents, SUPPORTED_LEVEL);
  await expectOrders([second, third], "with-none");

  await expectAgreement(agents);
  expectNoDivergence(agents);
});
