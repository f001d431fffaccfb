import { expect, test, vi } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  killProcessesUnder,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";

const LONG = { timeout: 90_000, interval: 200 };

test(
  "a database from the first host is safe, grows with the cluster, and then survives that host",
  { timeout: 300_000 },
  async () => {
    await using fleet = await TestFleet.create();
    const [first] = (await fleet.startCluster(1)) as [AgentProcess];
    const cli = new MusterCommand(first);
    const { port, user, password } = await cli.databases("create", "shop");
    await cli.databases("create", "chosen", "--replicas", "1");
    const redisAt = (host: AgentProcess, command: string) =>
      runShellOn(
        host,
        `REDISCLI_AUTH=${password} redis-cli -e -h ${host.address} -p ${port} --user ${user} ${command}`,
      );
    await redisAt(first, "set order 1");

    const others = [await fleet.add(), await fleet.add()] as const;
    for (const agent of others) {
      await agent.start();
      await agent.join([first]);
      await agent.untilState("completed");
    }
    await untilVoters([first, ...others], 3);
    const replicas = async () => (await cli.databases("show", "shop")).nodes;
    await expect.poll(replicas, LONG).toHaveLength(3);
    // This change waits for the job that adds the replicas.
    await cli.databases("change", "shop", "--memory", "64M");
    const { manifest } = (await first.get("/muster/v1/manifest")).json;
    expect(manifest.databases).toMatchObject({
      shop: { replicas: 3, durability: "safe" },
      chosen: { replicas: 1, durability: "safe" },
    });

    await first.stop("SIGKILL");
    await killProcessesUnder(first.dir);
    await vi.waitFor(async () => expect(await redisAt(others[0], "incr order")).toBe("2\n"), LONG);
  },
);
