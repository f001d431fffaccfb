import { expect, test, vi } from "vitest";

import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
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
  "a database from the first host is named in status, and survives that host after the remedy",
  { timeout: 300_000 },
  async () => {
    await using fleet = await TestFleet.create();
    const [first] = (await fleet.startCluster(1)) as [AgentProcess];
    const cli = new MusterCommand(first);
    const { port, user, password } = await cli.databases("create", "shop", "--durability", "safe");
    await cli.databases("create", "scratch");
    const redisAt = (host: AgentProcess, command: string) =>
      runShellOn(
        host,
        `REDISCLI_AUTH=${password} redis-cli -e -h ${host.address} -p ${port} --user ${user} ${command}`,
      );
    await redisAt(first, "set order 1");
    const advice = async () =>
      ((await first.get("/muster/v1/issues")).json as IssueList).issues
        .filter(({ kind }) => kind === "database_single_replica")
        .map(({ command }) => command)
        .toSorted();
    expect(await advice()).toEqual([]);

    const others = [await fleet.add(), await fleet.add()] as const;
    for (const agent of others) {
      await agent.start();
      await agent.join([first]);
      await agent.untilState("completed");
    }
    await untilVoters([first, ...others], 3);
    await cli.databases("create", "chosen", "--replicas", "1");
    const remedy = "muster databases scale shop 3";
    await expect.poll(advice, LONG).toEqual(["muster databases scale scratch 3", remedy]);
    expect(await runShellOn(first, "muster status --check")).toContain("Database shop has only one replica");

    await runShellOn(first, `${remedy}\nmuster databases scale scratch 1`);
    expect(await advice()).toEqual([]);
    await first.stop("SIGKILL");
    await killProcessesUnder(first.dir);
    await vi.waitFor(async () => expect(await redisAt(others[0], "incr order")).toBe("2\n"), LONG);
  },
);
