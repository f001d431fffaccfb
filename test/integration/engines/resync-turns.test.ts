import { readdir, rm } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { APPLICATION } from "#test/support/instances/application-login.ts";
import { TarantoolClient } from "./database-clients.ts";
import { TestHosts, type TestHost } from "./database-hosts-fixture.ts";
import { TarantoolProcess } from "./tarantool-fixture.ts";

const LONG = { timeout: 90_000, interval: 20 };

test(
  "two replicas that have both fallen off the log resync one after the other",
  { timeout: 180_000 },
  async () => {
    await using all = await TestHosts.start("tarantool", 3);
    await using client = await TarantoolClient.start(APPLICATION);
    await using operator = await TarantoolProcess.startClient([]);
    const [primary, ...replicas] = all.hosts as [TestHost, TestHost, TestHost];
    const expectRead = async (key: string): Promise<void> => {
      for (const { address } of replicas) expect(await client.read(address, key)).toBe("x");
    };
    await all.apply(primary);
    await vi.waitFor(() => client.write(primary.address, "first", "x"), LONG);
    await vi.waitFor(() => expectRead("first"), LONG);
    for (const one of replicas) await one.stop().then(() => one.signal("SIGKILL"));
    await client.write(primary.address, "missed", "x");
    await operator.evalAt(primary.address, APPLICATION, "box.snapshot()");
    await client.write(primary.address, "last", "x");
    const { workDir } = primary.setting;
    const logs = (await readdir(workDir)).filter((name) => name.endsWith(".xlog")).toSorted();
    for (const name of logs.slice(0, -1)) await rm(join(workDir, name));

    await Promise.all(replicas.map((one) => one.start()));
    let mostAtOnce = 0;
    await vi.waitFor(async () => {
      const statuses = await Promise.all(replicas.map((one) => one.status()));
      mostAtOnce = Math.max(mostAtOnce, statuses.filter(({ resync }) => resync === "running").length);
      expect(statuses.map(({ copies, resync }) => [copies?.length, resync])).toEqual(
        replicas.map(() => [1, undefined]),
      );
    }, LONG);
    expect(mostAtOnce).toBe(1);
    await expectRead("missed");
  },
);
