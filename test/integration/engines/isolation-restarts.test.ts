import { expect, test, vi } from "vitest";

import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { FakeSystemdUnits } from "#test/support/fake-systemd-units.ts";
import { RedisClient, TarantoolClient } from "./database-clients.ts";
import { TestHosts, type TestHost } from "./database-hosts-fixture.ts";

const LONG = { timeout: 90_000, interval: 100 };
const ENGINES = [
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const;

test.each(ENGINES)(
  "%s databases running as the agent's user are isolated one at a time without losing writes",
  async (engine, makeClient) => {
    using units = new FakeSystemdUnits();
    await using all = await TestHosts.start(engine, 3);
    await using client = await makeClient();
    const { hosts } = all;
    await all.apply(hosts[0] as TestHost);
    await vi.waitFor(() => client.write((hosts[0] as TestHost).address, "0", "x"), LONG);
    all.privileged = units.carryOut;
    for (const host of hosts) {
      await vi.waitFor(async () => expect(await client.read(host.address, "0")).toBe("x"), LONG);
      await host.stop();
      await host.start();
    }
    const written = ["0"];
    let stoppedMax = 0;
    const isIsolated = async (): Promise<boolean> => {
      const ended = await Promise.all(hosts.map(async ({ setting }) => readPidFile(setting.workDir)));
      stoppedMax = Math.max(stoppedMax, ended.filter((identity) => identity === null).length);
      return ended.every((identity) => identity?.unit !== undefined);
    };
    const write = async (key: string): Promise<void> => {
      for (const { address } of hosts) {
        const isTaken = await client.write(address, key, "x").then(
          () => true,
          () => false,
        );
        if (isTaken) return void written.push(key);
      }
    };
    for (const lateMs = Date.now() + LONG.timeout; !(await isIsolated()) && Date.now() < lateMs;)
      await write(String(written.length));
    expect(await isIsolated()).toBe(true);
    expect(stoppedMax).toBeLessThan(2);
    await vi.waitFor(() => write("last"), LONG);
    for (const host of hosts) {
      await vi.waitFor(async () => expect(await client.missing(host.address, written)).toEqual([]), LONG);
      expect((await host.status()).beside).toBeUndefined();
    }
  },
  240_000,
);

test("a database without replicas keeps running as the agent's user and reports a warning", async () => {
  using units = new FakeSystemdUnits();
  await using all = await TestHosts.start("redis", 1);
  const [only] = all.hosts as [TestHost];
  await all.apply(only);
  const before = await vi.waitFor(async () => {
    const identity = await readPidFile(only.setting.workDir);
    expect(identity).not.toBeNull();
    return identity;
  }, LONG);
  all.privileged = units.carryOut;
  await only.stop();
  await only.start();
  await vi.waitFor(async () => {
    expect((await only.status()).report?.warning).toContain("runs as the agent's user");
  }, LONG);
  expect(await readPidFile(only.setting.workDir)).toEqual(before);
});
