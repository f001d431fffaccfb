import { join } from "node:path";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { rotateLeader } from "#test/bench/database-failover.ts";
import {
  processesUnder,
  untilJobSucceeds,
  type AgentProcess,
  type TestFleet,
} from "#test/support/fleet/agent-processes.ts";
import { poll, type Deployment } from "./deployment.ts";

const NAME = "shop";

export async function deployWithMuster(fleet: TestFleet): Promise<Deployment> {
  const agents = await fleet.startCluster(3);
  const [first] = agents as [AgentProcess];
  const database = { name: NAME, engine: "postgres", memory_mb: 1024, disk_mb: 8192 };
  await untilJobSucceeds(first, await first.post("/muster/v1/databases", database));
  const whole = () =>
    poll("muster's database is whole", async () => {
      const access = (await first.get(`/muster/v1/databases/sets/${NAME}`)).json as DatabaseAccess;
      const states = access.nodes.map(({ state }) => state).join();
      return states === "writes,follows,follows" && access.no_failover === null ? access : null;
    });
  return {
    label: "muster",
    loopMs: 1000,
    settle: async (round) => {
      const before = await whole();
      // The first round, and every third after it, also takes the leader with the primary's host.
      const at = agents.findIndex(({ name }) => name === before.nodes[0]?.host);
      await rotateLeader(agents, at + round);
      const { nodes, user, password, port } = await whole();
      const host = agents.find(({ name }) => name === nodes[0]?.host) as AgentProcess;
      const other = agents.find((agent) => agent !== host) as AgentProcess;
      const urlAt = (address = "") => `postgresql://${user}:${password}@${address}/${NAME}`;
      return {
        url: urlAt(`${other.address}:${port}`),
        directUrl: urlAt(nodes[0]?.address),
        dataDirectory: join(host.dir, "databases", NAME, "data"),
        processes: async () => [host.pid, ...(await processesUnder(host.dir))],
        boot: async () => {
          await host.stop("SIGKILL");
          await host.start();
        },
      };
    },
  };
}
