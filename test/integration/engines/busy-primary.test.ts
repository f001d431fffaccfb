import { expect, test, vi } from "vitest";

import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { RedisClient, TarantoolClient } from "./database-clients.ts";
import { SET, TestHosts, type TestHost } from "./database-hosts-fixture.ts";

const LONG = { timeout: 40_000, interval: 50 };
/** Duration of the blocking command: twice the lease, longer than an idle primary may be unresponsive. */
const BUSY_S = (2 * ENGINE_LEASE_MS) / 1000;

test.each([
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const)(
  "a %s primary running one long command is neither failed over nor restarted",
  async (engine, makeClient) => {
    await using all = await TestHosts.start(engine, 2);
    await using client = await makeClient();
    const [primary] = all.hosts as [TestHost];
    await all.apply(primary);
    await vi.waitFor(() => client.write(primary.address, "before", "x"), LONG);
    const now = async () => ({
      term: all.registry.state.masters.get(SET)?.term,
      process: await readPidFile(primary.setting.workDir),
    });
    const before = await now();
    await client.keepBusy(primary.address, BUSY_S);
    await vi.waitFor(() => client.write(primary.address, "after", "x"), LONG);
    expect(await now()).toEqual(before);
    await vi.waitFor(async () => expect((await primary.status()).error).toBeNull(), LONG);
  },
);
