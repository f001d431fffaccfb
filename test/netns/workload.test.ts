import { join } from "node:path";

import { expect, vi } from "vitest";

import { TarantoolClient } from "#test/engines/clients.ts";
import { formCluster, type AgentProcess } from "#test/support/agents.ts";
import { APPLICATION } from "#test/support/application.ts";
import {
  declareDatabases,
  detected,
  KINDS,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/databases.ts";
import { untilDown, WebServer } from "#test/support/web-server.ts";
import { writeEverywhere } from "#test/support/write-everywhere.ts";

import type { Bed } from "./bed.ts";
import { run } from "./commands.ts";
import { scenario } from "./scenario.ts";

const LONG = { timeout: 60_000, interval: 100 };
const PORTS = { tarantool: 3301, redis: 6379 };

/** A database with a client on the same host, so that no partition separates them. */
interface Used extends Database {
  readonly write: (key: string) => Promise<void>;
  readonly reads: (key: string) => Promise<boolean>;
}

/** Adds a host with Tarantool, Redis, a web server and local clients. */
async function addHost(bed: Bed, stack: AsyncDisposableStack): Promise<readonly Used[]> {
  const host = await bed.add();
  const [number = 0] = bed.hosts(host);
  const launch = bed.network.onHost(number);
  const server = new WebServer(join(host.dir, "nginx"), "127.0.0.1:80", launch);
  host.env["MUSTER_SERVICES"] = server.declared;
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
  async (bed) => {
    await using stack = new AsyncDisposableStack();
    const hosts = [await addHost(bed, stack), await addHost(bed, stack), await addHost(bed, stack)];
    const agents = bed.agents as [AgentProcess, AgentProcess, AgentProcess];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    const [lonely, other, third] = agents;
    const load = await bed.startLoad({ writers: 1, pauseMs: 200 });

    const sets = new Map<Kind, readonly Used[]>();
    for (const kind of KINDS) {
      const set = hosts.flat().filter((database) => database.kind === kind);
      sets.set(kind, set);
      await stageSet(lonely, set, await detected(lonely, set));
    }
    expect((await lonely.post("/api/v1/version", undefined)).status).toBe(200);
    const arrives = (database: Used | undefined, key: string) =>
      vi.waitFor(async () => expect(await database?.reads(key)).toBe(true), LONG);
    for (const [master, ...replicas] of sets.values()) {
      await vi.waitFor(() => master?.write("before"), LONG);
      for (const replica of replicas) await arrives(replica, "before");
    }
    for (const agent of agents) await untilDown(agent, 0);

    const writing = KINDS.map((kind) =>
      writeEverywhere(
        (sets.get(kind) ?? []).map(({ host, write }) => ({ name: host.name, write })),
        100,
      ),
    );
    await bed.network.cut(bed.hosts(lonely), bed.hosts(other, third));
    for (const [, ...replicas] of sets.values())
      await vi.waitFor(() => Promise.any(replicas.map(({ write }) => write("meanwhile"))), LONG);
    await untilDown(other, 1);
    await untilDown(lonely, 2);
    await load.untilMore(10, [other, third]);

    await bed.network.heal();
    for (const agent of agents) await untilDown(agent, 0);
    for (const [master] of sets.values()) await arrives(master, "meanwhile");
    for (const { stop } of writing) {
      const { refused } = await stop();
      expect(refused).toContain(lonely.name);
    }
  },
);
