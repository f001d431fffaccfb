import { expect, test } from "vitest";

import { MAIN, TestFleet, untilVoters, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";
import { runShellOn } from "#test/support/host-shell.ts";

const LONG = { timeout: 60_000, interval: 500 };

test("amid an upgrade, can-reboot counts older agents, and restart-outdated says that it cannot check them", async () => {
  await using released = await ReleasedAgent.unpack("0.5.0");
  await using fleet = await TestFleet.create({ main: released.main });
  const agents = await fleet.startCluster(3);
  const [own, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
  await untilVoters(agents, 3);
  await own.stop();
  own.main = MAIN;
  await own.start();
  const typed = (command: string) => runShellOn(own, `${command} 2>&1 || echo "status $?"`);

  expect(await typed(`muster can-reboot ${second.name}`)).toContain("can go down without an outage");
  await expect
    .poll(() => typed("muster restart-outdated"), LONG)
    .toMatch(new RegExp(`Host ${second.name}: .*older.*\\n  Host ${third.name}: .*older[^]*status 1`));

  await third.stop();
  expect(await typed(`muster can-reboot ${second.name} --timeout 10`)).toMatch(
    new RegExp(`gave up waiting for ${second.name}: .*${third.name}`),
  );
});
