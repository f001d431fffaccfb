import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { UnsupervisedWatchdog } from "#test/integration/engines/watchdog-process-fixture.ts";
import { pidIn } from "#test/support/database-hosts.ts";
import {
  formCluster,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// Tests that databases and their proxy ports keep working while no agent runs. The tests of an engine build on each other.

const LONG = { timeout: 60_000, interval: 100 };

describe.each(["redis", "tarantool"])("%s", (engine) => {
  const stack = new AsyncDisposableStack();
  let agents: [AgentProcess, AgentProcess, AgentProcess];
  const databases = new Map<string, { readonly client: TestClient; readonly port: number | null }>();
  const written: string[] = [];
  let primary: AgentProcess;

  const accessTo = async (agent: AgentProcess, name: string) =>
    (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
  const othersThan = (agent: AgentProcess) =>
    agents.filter((one) => one !== agent) as [AgentProcess, AgentProcess];
  const watchdogOf = async ({ dir }: AgentProcess) => (await pidIn(join(dir, "watchdog"))) ?? NaN;

  async function write(name: string, { address }: AgentProcess): Promise<void> {
    const { client, port } = databases.get(name) ?? {};
    const key = `${name} ${crypto.randomUUID()}`;
    await client?.write(`${address}:${port}`, key, "x");
    written.push(key);
  }

  /** Writes through every host for several leases. Rejects at the first failure. */
  async function keepWriting(...names: readonly string[]): Promise<void> {
    for (const name of names) for (const agent of agents) await vi.waitFor(() => write(name, agent), LONG);
    const untilMs = performance.now() + 3 * ENGINE_LEASE_MS;
    while (performance.now() < untilMs)
      for (const name of names) for (const agent of agents) await write(name, agent);
  }

  /** A fenced Redis holds a write instead of refusing it. */
  function untilWritesStop(): Promise<void> {
    const isAcknowledged = () =>
      Promise.race([write("shop", primary).then(() => true), sleep(2 * ENGINE_LEASE_MS, false)]);
    return vi.waitFor(async () => expect(await isAcknowledged().catch(() => false)).toBe(false), LONG);
  }

  /** Returns the primary's host, once the replicas on all running agents follow it. */
  function settled(asked: AgentProcess, name = "shop"): Promise<AgentProcess> {
    return vi.waitFor(async () => {
      const { nodes } = await accessTo(asked, name);
      const running = nodes.filter(({ host }) => agents.some((one) => one.name === host && one.running));
      expect(running.map(({ state }) => state).toSorted()).toEqual([
        ...running.slice(1).map(() => "follows"),
        "writes",
      ]);
      return agents.find(
        (one) => one.name === running.find(({ state }) => state === "writes")?.host,
      ) as AgentProcess;
    }, LONG);
  }

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    agents = [await fleet.add(), await fleet.add(), await fleet.add()];
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    const [first] = agents;
    for (const [name, replicas] of Object.entries({ shop: 3, cache: 1 })) {
      await untilJobSucceeds(
        first,
        await first.post("/muster/v1/databases", { name, engine, replicas, memory_mb: 64 }),
      );
      const { user, password, port } = await accessTo(first, name);
      const login = { name: user ?? "", password: password ?? "" };
      const client = engine === "redis" ? new RedisClient(login) : await TarantoolClient.start(login);
      databases.set(name, { client: stack.use(client), port });
      for (const agent of agents) await vi.waitFor(() => write(name, agent), LONG);
    }
  });
  afterAll(() => stack.disposeAsync());

  test("doctor names a watchdog that it cannot reach", async () => {
    const [first, second] = agents;
    const remedies = async () => JSON.stringify((await first.get("/muster/v1/doctor")).json);
    expect(await remedies()).not.toContain("/udp");
    const pid = await watchdogOf(second);
    process.kill(pid, "SIGSTOP");
    const found = await remedies().finally(() => process.kill(pid, "SIGCONT"));
    expect(found).toContain(`/udp through the firewalls from ${first.name} to ${second.name}`);
  });

  test("a single replica stays reachable while only its agent is down", async () => {
    const host = await settled(agents[0], "cache");
    await host.stop("SIGKILL");
    await keepWriting("cache");
    await host.start();
  });

  test("every host proxies to the primary after the agents have failed one by one", async () => {
    const former = await settled(agents[0]);
    await former.stop("SIGKILL");
    primary = await settled(othersThan(former)[0]);
    await primary.stop("SIGKILL");
    const last = agents.find(({ running }) => running) as AgentProcess;
    await vi.waitFor(async () => {
      const issues = JSON.stringify((await last.get("/muster/v1/issues")).json);
      expect(issues).toContain("majority_lost");
      expect(issues).toContain(`Host ${primary.name} is unreachable`);
      expect(issues, "status knows that the primary still writes").not.toContain("Database shop has no");
    }, LONG);
    await last.stop("SIGKILL");
    await keepWriting("shop", "cache");
  });

  test("writes stop while one replica's host is silent, and resume afterwards", async () => {
    const pid = await watchdogOf(othersThan(primary)[0]);
    process.kill(pid, "SIGSTOP");
    try {
      await untilWritesStop();
    } finally {
      process.kill(pid, "SIGCONT");
    }
    await keepWriting("shop");
  });

  test("writes stop when a watchdog dies, and resume once it is restarted without an agent", async () => {
    await using restarted = new AsyncDisposableStack();
    for (const host of [othersThan(primary)[0], primary]) {
      process.kill(await watchdogOf(host), "SIGKILL");
      await untilWritesStop();
      restarted.use(new UnsupervisedWatchdog(join(host.dir, "watchdog")));
      await keepWriting("shop");
    }
    await restarted.disposeAsync();
    await untilWritesStop();
  });

  test("no write is lost when the agents return", async () => {
    // An agent that is still starting defers a stop, and the next test needs them to stop at once.
    await Promise.all(
      agents.map(async (agent) => {
        const logged = agent.output.length;
        await agent.start();
        await agent.until("is ready", async () => agent.output.slice(logged).includes("agent is ready"));
      }),
    );
    await settled(agents[0]);
    for (const [name, { client, port }] of databases) {
      await vi.waitFor(() => write(name, agents[0]), LONG);
      const keys = written.filter((key) => key.startsWith(name));
      expect(await client.missing(`${agents[0].address}:${port}`, keys)).toEqual([]);
    }
  });

  test("writes continue after all agents were stopped at once", async () => {
    await settled(agents[0]);
    await Promise.all(agents.map((agent) => agent.stop()));
    await keepWriting("shop", "cache");
  });
});
