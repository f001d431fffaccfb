import { expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import {
  formCluster,
  MAIN,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";

const LONG = { timeout: 60_000, interval: 200 };

test("a `safe` Redis loses no writes in an upgrade from 0.3.0, then accepts writes only through its proxy", async () => {
  await using released = await ReleasedAgent.unpack("0.3.0");
  await using fleet = await TestFleet.create({ main: released.main });
  for (let n = 0; n < 3; n += 1) await fleet.add();
  const { agents } = fleet;
  const [asked] = agents as [AgentProcess];
  const untilLevel = (level: number) =>
    asked.until(`is at level ${level}`, async () => {
      return (await asked.get("/muster/v1/status")).json.cluster.level === level;
    });
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  await untilLevel(3);
  const spec = { name: "ledger", engine: "redis", copies: 3, promise: "safe" };
  await untilJobSucceeds(asked, await asked.post("/muster/v1/databases", spec));

  const access = async () => (await asked.get("/muster/v1/databases/sets/ledger")).json as DatabaseAccess;
  const { user, password, port, nodes } = await access();
  await using client = new RedisClient({ name: user ?? "", password: password ?? "" });
  const writeDirectly = async (): Promise<void> => {
    const primary = (await access()).nodes.find(({ takes_writes }) => takes_writes);
    if (primary === undefined) throw new Error("there is no primary");
    await client.write(primary.address, "direct", "x");
  };
  // One writer per host, to cover each combination of old and new proxies and primaries.
  await using writers = new AsyncDisposableStack();
  const ledgers = agents.map(({ name, address }) =>
    writers.use(
      new RecordingWriter(name, [{ name, write: (key) => client.write(`${address}:${port}`, key, "x") }]),
    ),
  );
  const untilAllWrite = () => Promise.all(ledgers.map((ledger) => ledger.untilMore(10)));

  for (const agent of agents) {
    await untilAllWrite();
    await vi.waitFor(writeDirectly, LONG);
    await agent.stop();
    agent.main = MAIN;
    await agent.start();
    await untilClusterHealthy(agent, agents.length);
  }
  await untilLevel(SUPPORTED_LEVEL);
  await vi.waitFor(() => expect(writeDirectly()).rejects.toThrow("NOPERM"), LONG);
  await untilAllWrite();

  await writers.disposeAsync();
  const keys = ledgers.flatMap((ledger) => ledger.keys);
  for (const { address } of nodes)
    await vi.waitFor(async () => expect(await client.missing(address, keys)).toEqual([]), LONG);
});
