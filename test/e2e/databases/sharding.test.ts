import { expect, test } from "vitest";

import {
  killProcessesUnder,
  processesUnder,
  TestFleet,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { runShardingLifeCycle } from "#test/support/sharding/life-cycle.ts";
import { manualOperator } from "#test/support/sharding/operators.ts";
import { exampleApplication, NO_VSHARD, VSHARD } from "#test/support/sharding/vshard.ts";

async function powerCycle(agent: AgentProcess): Promise<void> {
  await agent.stop("SIGKILL");
  await killProcessesUnder(agent.dir);
  await agent.start();
}

test("the manual's sharded cluster loses no write", { timeout: 900_000 }, async ({ skip }) => {
  skip(VSHARD === null, NO_VSHARD);
  await using fleet = await TestFleet.create();
  const [first, , victim] = (await fleet.startCluster(3)) as [AgentProcess, AgentProcess, AgentProcess];
  await runShellOn(first, "mkdir client", fleet.root);
  const run = (script: string) => runShellOn(first, script, `${fleet.root}/client`);

  await runShardingLifeCycle(manualOperator, {
    members: fleet.agents,
    socket: first.socketPath,
    application: exampleApplication(VSHARD),
    run,
    async lose() {
      for (const pid of [victim.pid, ...(await processesUnder(victim.dir))]) process.kill(pid, "SIGSTOP");
    },
    bringBack: () => powerCycle(victim),
    restartAll: () => Promise.all(fleet.agents.map(powerCycle)),
  });
  expect(await run("grep -l 'Segmentation fault' ../*/databases/*/output.log || true")).toBe("");
});
