import { spawn } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, onTestFinished, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { Issue } from "#shared/model/issues.ts";
import { levelOfVersion, SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import {
  formCluster,
  MAIN,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";
import { RecordingWriter } from "#test/support/instances/recording-writer.ts";
import { ReleasedAgent } from "#test/support/fleet/released-agent.ts";

import { untilClusterHealthy } from "#test/e2e/cluster/cluster-helpers.ts";
import { expectAgreement } from "./upgrade-helpers.ts";

const LONG = { timeout: 60_000, interval: 200 };

const BALANCER_PORT = 16_379;

/** Starts HAProxy as the manual of 0.3.0 describes it, in front of the replicas' own addresses. Returns its address. */
async function startBalancer({ root, agents }: TestFleet, { name, nodes }: DatabaseAccess): Promise<string> {
  const [file, address] = [join(root, "haproxy.cfg"), `${agents[0]?.address}:${BALANCER_PORT}`];
  const lines = [
    "listen database",
    "mode tcp",
    `bind ${address}`,
    `option httpchk GET /${name}/primary`,
    "default-server check port 8008 on-marked-down shutdown-sessions inter 200",
    ...nodes.map((node) => `server ${node.host} ${node.address}`),
  ];
  await writeFile(file, `${lines.join("\n")}\n`);
  const haproxy = spawn("haproxy", ["-db", "-f", file], { stdio: "ignore" });
  onTestFinished(() => void haproxy.kill("SIGKILL"));
  return address;
}

test.each(["0.3.0", "0.4.0"] as const)(
  "a `safe` Redis from %s loses no writes in an upgrade, and treats direct writes as before",
  async (version) => {
    await using released = await ReleasedAgent.unpack(version);
    await using restricting = await ReleasedAgent.unpack("0.4.0");
    await using fleet = await TestFleet.create({ main: released.main });
    for (let n = 0; n < 3; n += 1) await fleet.add();
    const { agents } = fleet;
    const [asked, second, third] = agents as [AgentProcess, AgentProcess, AgentProcess];
    const untilCluster = (expected: object) =>
      vi.waitFor(
        async () => expect((await asked.get("/muster/v1/status")).json.cluster).toMatchObject(expected),
        LONG,
      );
    const create = async (name: string, from?: string): Promise<DatabaseAccess> => {
      const spec = { name, engine: "redis", copies: 3, promise: "safe", from };
      await untilJobSucceeds(asked, await asked.post("/muster/v1/databases", spec));
      return (await asked.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
    };
    const run = (script: string) => runShellOn(asked, script, fleet.root);
    const warnings = async () =>
      ((await asked.get("/muster/v1/issues")).json.issues as Issue[]).filter(
        ({ kind }) => kind === "database_direct_writes",
      );
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    await untilCluster({ level: levelOfVersion(version) });

    const shop = await create("shop");
    await using client = clientOf(shop);
    const balancer = await startBalancer(fleet, shop);
    let refusals = 0;
    const writeDirectly = (key = "direct") =>
      client.write(balancer, key, "x").catch((error: unknown) => {
        if (String(error).includes("NOPERM")) refusals += 1;
        throw error;
      });
    // One writer per host, to cover each combination of old and new proxies and primaries.
    await using writers = new AsyncDisposableStack();
    const ledgers = agents.map(({ name, address }) =>
      writers.use(
        new RecordingWriter(name, [
          { name, write: (key) => client.write(`${address}:${shop.port}`, key, "x") },
        ]),
      ),
    );
    const direct = writers.use(new RecordingWriter("direct", [{ name: "haproxy", write: writeDirectly }]));
    const untilAllWrite = () => Promise.all(ledgers.map((ledger) => ledger.untilMore(10)));
    const replace = async (agent: AgentProcess, main: string): Promise<void> => {
      await untilAllWrite();
      if (version === "0.3.0") await direct.untilMore(3);
      await agent.stop();
      agent.main = main;
      await agent.start();
      await untilClusterHealthy(agent, agents.length);
    };

    await untilAllWrite();
    const backedUp = ledgers.flatMap((ledger) => ledger.keys);
    await run("muster databases backup shop");
    await replace(asked, MAIN);
    if (version === "0.3.0") await replace(second, restricting.main);
    // The oldest version goes last, because a leader with 0.4.0 would otherwise raise the level to 4.
    await replace(second, MAIN);
    await untilCluster({
      level: levelOfVersion(version),
      next_level: { level: 5, held_back_by: [third.name] },
    });
    await replace(third, MAIN);
    await untilCluster({ level: SUPPORTED_LEVEL });

    // A new database is restricted, even if it comes from the older version's backup.
    const fresh = await create("fresh", "shop");
    await using freshClient = clientOf(fresh);
    await expect(freshClient.write(fresh.nodes[0]?.address ?? "", "direct", "x")).rejects.toThrow("NOPERM");
    expect(await freshClient.missing(`${asked.address}:${fresh.port}`, backedUp)).toEqual([]);

    if (version === "0.3.0") {
      await run("muster databases change shop --memory 64M; muster databases switchover shop");
      await direct.untilMore(10);
      await untilAllWrite();
      expect(refusals).toBe(0);

      const command = mentioned("muster databases change shop --refuse-direct-writes");
      expect(await warnings()).toMatchObject([{ command }]);
      expect(await run(`${command} --dry-run`)).toContain("can no longer write");
      await run(command);
    } else expect(direct.keys).toEqual([]);
    await vi.waitFor(() => expect(writeDirectly()).rejects.toThrow("NOPERM"), LONG);
    await vi.waitFor(async () => expect(await warnings()).toEqual([]), LONG);
    await untilAllWrite();

    await writers.disposeAsync();
    const keys = ledgers.flatMap((ledger) => ledger.keys);
    for (const { address } of shop.nodes)
      await vi.waitFor(async () => expect(await client.missing(address, keys)).toEqual([]), LONG);
    await expectAgreement(agents);
  },
);

function clientOf({ user, password }: DatabaseAccess): RedisClient {
  return new RedisClient({ name: user ?? "", password: password ?? "" });
}
