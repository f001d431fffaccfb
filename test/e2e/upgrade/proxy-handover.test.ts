import { appendFile, stat } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { expect, test, vi } from "vitest";

import { ROUTES_FILE } from "#agent/databases/proxy/stored-routes.ts";
import { identify } from "#agent/host/supervision/process-identity.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { pidIn } from "#test/support/database-hosts.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { TestFleet, untilJobSucceeds, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

// Tests what the clients of a proxy port see while its host's agent is upgraded, or returns with outdated routes.

const LONG = { timeout: 60_000, interval: 100 };

async function createDatabase(fleet: TestFleet) {
  const agents = (await fleet.startCluster(3)) as [AgentProcess, AgentProcess, AgentProcess];
  const database = { name: "shop", engine: "redis", replicas: 3, memory_mb: 64, durability: "safe" };
  await untilJobSucceeds(agents[0], await agents[0].post("/muster/v1/databases", database));
  const accessAt = async (agent: AgentProcess) =>
    (await agent.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
  const { user, password, port } = await accessAt(agents[0]);
  /** Returns the primary's host, once the replicas on all running agents follow it. */
  const settled = (asked: AgentProcess) =>
    vi.waitFor(async () => {
      const { nodes } = await accessAt(asked);
      const running = agents.filter((agent) => agent.running);
      const states = running.map(({ name }) => nodes.find(({ host }) => host === name)?.state);
      expect(states.filter((state) => state !== "follows")).toEqual(["writes"]);
      return running[states.indexOf("writes")] as AgentProcess;
    }, LONG);
  const clientAt = async ({ address }: AgentProcess) => {
    const socket = { host: address, port: port ?? 0, reconnectStrategy: false } as const;
    const client = createClient({ socket, username: user ?? "", password: password ?? "" }).on(
      "error",
      () => {},
    );
    await client.connect();
    await client.incr("visits");
    return client;
  };
  return { agents, settled, clientAt };
}

const proxyOf = async ({ dir }: AgentProcess): Promise<number> =>
  (await pidIn(join(dir, "forwarder"))) ?? NaN;

test("a `safe` connection outlasts an upgrade to another build, and ends with its primary", async () => {
  await using bundle = await Bundle.current();
  await using fleet = await TestFleet.create({ main: bundle.main });
  const { agents, settled, clientAt } = await createDatabase(fleet);
  const primary = await settled(agents[0]);
  const host = agents.find((agent) => agent !== primary) as AgentProcess;
  const kept = await vi.waitFor(() => clientAt(host), LONG);
  const old = await proxyOf(host);

  await appendFile(join(bundle.dir, "forwarder-child.js"), "\n// Another build.\n");
  await host.stop();
  await host.start();
  const isAdopted = async () =>
    (await proxyOf(host)) !== old && host.output.includes(`"pid":${await proxyOf(host)}`);
  while (!(await isAdopted())) {
    await kept.incr("visits");
    (await clientAt(host)).destroy();
  }
  await kept.incr("visits");

  await primary.stop("SIGKILL");
  await settled(host);
  await vi.waitFor(() => expect(kept.isOpen).toBe(false), LONG);
  await vi.waitFor(() => expect(identify(old)).toBeNull(), LONG);

  // The agent supervises the successor.
  process.kill(await proxyOf(host), "SIGKILL");
  (await vi.waitFor(() => clientAt(host), LONG)).destroy();
});

test("an agent that returns alone, having missed a failover, leaves its proxy port working", async () => {
  await using fleet = await TestFleet.create();
  const { agents, settled, clientAt } = await createDatabase(fleet);
  const former = await settled(agents[0]);
  const others = agents.filter((agent) => agent !== former) as [AgentProcess, AgentProcess];
  await former.stop("SIGKILL");
  await settled(others[0]);
  for (const agent of others) await agent.stop("SIGKILL");
  const kept = await vi.waitFor(() => clientAt(former), LONG);

  const stored = () => stat(join(former.dir, "forwarder", ROUTES_FILE)).then(({ mtimeMs }) => mtimeMs);
  const before = await stored();
  await former.start();
  // The proxy stores the agent's routes once it has applied them.
  await vi.waitFor(async () => expect(await stored()).not.toBe(before), LONG);
  const untilMs = performance.now() + 3 * ENGINE_LEASE_MS;
  while (performance.now() < untilMs) await kept.incr("visits");
  kept.destroy();
  (await clientAt(former)).destroy();
});
