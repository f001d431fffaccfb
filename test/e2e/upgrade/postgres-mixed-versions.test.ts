import { expect, test, vi } from "vitest";

import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { formCluster, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

test("an agent of 0.5.0 reads the report of a host with PostgreSQL, which waits for the upgrade", async () => {
  await using released = await ReleasedAgent.unpack("0.5.0");
  await using fleet = await TestFleet.create();
  const [old, current] = [await fleet.add(), await fleet.add()];
  old.main = released.main;
  await Promise.all([old.start(), current.start()]);
  await formCluster([old, current]);

  // The older leader places a replica on the other host only if it has that host's report.
  const oldCli = new MusterCommand(old, released.cli);
  await vi.waitFor(async () => expect((await oldCli.run("databases", "create", "cache")).err).toBe(""), {
    timeout: 30_000,
    interval: 500,
  });

  const { err } = await new MusterCommand(current).run("databases", "create", "shop", "--engine", "postgres");
  expect(err).toMatch(new RegExp(`the engine postgres.*${old.name}|${old.name}.*the engine postgres`));
}, 90_000);
