import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { CUSTOM_START, TarantoolProcess } from "#test/integration/engines/tarantool-fixture.ts";
import { formCluster, TestFleet } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";

const LOGIN = { name: "shop", password: "Selling-1" };

test("a busy primary with a custom command acknowledges no write after its frozen agent has lost the lease", async () => {
  await using fleet = await TestFleet.create();
  await using client = await TarantoolProcess.startClient();
  const [script, released] = [join(fleet.root, "start.lua"), join(fleet.root, "released")];
  await writeFile(script, CUSTOM_START);
  const addressOf = (n: number) => `${fleet.net.address(n)}:3301`;
  const add = (n: number) => {
    const node = {
      engine: "tarantool",
      name: `tnt${n}`,
      work_dir: join(fleet.root, `tnt${n}`),
      listen: addressOf(n),
    };
    return fleet.add({ MUSTER_ENGINES: JSON.stringify([{ ...node, command: ["tarantool", script] }]) });
  };
  const [first, second] = [await add(1), await add(2), await add(3)];
  await Promise.all(fleet.agents.map((agent) => agent.start()));
  await formCluster(fleet.agents);
  const run = (command: string) => runShellOn(first, command, fleet.root);
  await run("echo shop:Selling-1 >login; echo copier:Copying-1 >repl; muster zones create z");
  for (const n of [1, 2, 3])
    await run(
      `muster nodes register tnt${n} --zone z --uri ${addressOf(n)} --login-file login --repl-login-file repl`,
    );
  await run(
    "muster replicasets create tnt2 tnt1 tnt3; muster replicasets name tnt2 shop; muster topology apply",
  );
  const nodes = async () =>
    ((await first.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess).nodes;
  await expect
    .poll(async () => (await nodes()).map(({ state }) => state).join())
    .toBe("writes,follows,follows");
  await client.evalAt(addressOf(2), LOGIN, "box.schema.space.create('kept'):create_index('id')");

  const busy = "repeat until io.open(...) box.space.kept:replace({1}) return 'acknowledged'";
  const write = client.evalAt(addressOf(2), LOGIN, busy, released).catch(String);
  second.signal("SIGSTOP");
  await expect
    .poll(async () => (await nodes()).some(({ host, takes_writes }) => takes_writes && host !== second.name))
    .toBe(true);
  await writeFile(released, "");
  expect(await write).not.toBe("acknowledged");
  expect(await run("cat tnt2/output.log")).toContain("it was busy when its primary lease expired");
});
