import { join } from "node:path";

import { expect, vi } from "vitest";

import { TarantoolClient } from "#test/integration/engines/database-clients.ts";
import { formCluster, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import {
  declareDatabases,
  waitForDetection,
  KINDS,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/database-hosts.ts";
import { untilDown, WebServer } from "#test/support/instances/nginx-server.ts";
import { writeEverywhere } from "#test/support/fleet/split-brain-check.ts";

import type { NetnsHarness } from "./harness.ts";
import { run } from "./run-command.ts";
import { scenario } from "./scenario.ts";

const LONG = { timeout: 60_000, interval: 100 };
const PORTS = { tarantool: 3301, redis: 6379 };

/** A database with a client on the same host, so that no partition separates them. */
interface DatabaseWithClient extends Database {
  readonly write: (key: string) => Promise<void>;
  readonly reads: (key: string) => Promise<boolean>;
}

/** Adds a host with Tarantool, Redis, a web server and local clients. */
async function addHost(
  harness: NetnsHarness,
  stack: AsyncDisposableStack,
): Promise<readonly DatabaseWithClient[]> {
  const host = await harness.add();
  const [number = 0] = harness.hosts(host);
  const launch = harness.network.onHost(number);
  const server = new WebServer(join(host.dir, "nginx"), "127.0.0.1:80", launch);
  host.env["MUSTER_SERVICES"] = server.servicesSetting;
  await server.start();
  const tarantool = stack.use(await TarantoolClient.start(APPLICATION, launch));
  return declareDatabases(host, host.address, PORTS).map((database) => {
    const { kind, address } = database;
    if (kind === "tarantool") {
      const reads = async (key: string) => (await tarantool.read(address, key)) === "x";
      return { ...database, write: (key) => tarantool.write(address, key, "x"), reads };
    }
    const redis = async (...command: string[]): Promise<string> => {
      const [program, ...args] = [...launch, "redis-cli", "-h", host.address, "--user", APPLICATION.name];
      return (
        await run(program, ...args, "--no-auth-warning", "-a", APPLICATION.password, ...command)
      ).trim();
    };
    return {
      ...database,
      write: async (key) => expect(await redis("SET", key, "x")).toBe("OK"),
      reads: async (key) => (await redis("GET", key)) === "x",
    };
  });
}

scenario(
  "partitioning the primaries' host fails over without split brain and marks its services down",
  "short",
  async (harness) => {
    await using stack = new AsyncDisposableStack();
    const hosts = [
      await addHost(harness, stack),
      await addHost(harness, stack),
      await addHost(harness, stack),
    ];
    const agents = harness.agents as [AgentProcess, AgentProcess, AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    const [isolated, other, third] = agents;
    const load = await harness.startLoad({ writers: 1, pauseMs: 200 });

    const sets = new Map<Kind, readonly DatabaseWithClient[]>();
    for (const kind of KINDS) {
      const set = hosts.flat().filter((database) => database.kind === kind);
      sets.set(kind, set);
      await stageSet(isolated, set, await waitForDetection(isolated, set));
    }
    expect((await isolated.post("/api/v1/version", undefined)).status).toBe(200);
    const arrives = (database: DatabaseWithClient | undefined, key: string) =>
      vi.waitFor(async () => expect(await database?.reads(key)).toBe(true), LONG);
    for (const [primary, ...replicas] of sets.values()) {
      await vi.waitFor(() => primary?.write("before"), LONG);
      for (const replica of replicas) await arrives(replica, "before");
    }
    for (const agent of agents) await untilDown(agent, 0);

    const writing = KINDS.map((kind) =>
      writeEverywhere(
        (sets.get(kind) ?? []).map(({ host, write }) => ({ name: host.name, write })),
        100,
      ),
    );
    await harness.network.cut(harness.hosts(isolated), harness.hosts(other, third));
    for (const [, ...replicas] of sets.values())
      await vi.waitFor(() => Promise.any(replicas.map(({ write }) => write("meanwhile"))), LONG);
    await untilDown(other, 1);
    await untilDown(isolated, 2);
    await load.untilMore(10, [other, third]);

    await harness.network.heal();
    for (const agent of agents) await untilDown(agent, 0);
    for (const [primary] of sets.values()) await arrives(primary, "meanwhile");
    for (const { stop } of writing) {
      const { refused } = await stop();
      expect(refused).toContain(isolated.name);
    }
  },
);
