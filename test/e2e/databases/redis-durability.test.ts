import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { createClient } from "redis";
import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import {
  formCluster,
  TestFleet,
  untilJobSucceeds,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";

// Redis acknowledges writes before replicating them. In `safe` durability mode, no write acknowledged through the proxy
// port may be lost, even if the primary's host crashes.

/** Rounds after the first include a replica that has returned from a crash as primary. */
const ROUNDS = Number(process.env["FAILOVERS"] ?? 3);
const WRITERS = 8;
/** Concurrent writes per client. */
const WRITES_IN_FLIGHT = 10;
/** How long the replicas are paused before the primary's host is killed. Redis keeps acknowledging writes. */
const REPLICA_PAUSE_MS = 300;
const LONG = { timeout: 90_000, interval: 200 };

const stack = new AsyncDisposableStack();
const agents: AgentProcess[] = [];
let access: DatabaseAccess;

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  for (let n = 0; n < 3; n += 1) agents.push(await fleet.add());
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
});
afterAll(async () => {
  await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
  for (const agent of agents) await signalAll(agent, "SIGKILL");
  await stack.disposeAsync();
});

/** Returns the pids of the agent's detached child processes, keyed by pid file path. */
async function processesOf(agent: AgentProcess): Promise<ReadonlyMap<string, number>> {
  const files = await readdir(agent.dir, { recursive: true });
  const found = files.filter((file) => file.endsWith("muster.pid"));
  const pids = found.map(async (file): Promise<[string, number]> => {
    const { pid } = JSON.parse(await readFile(join(agent.dir, file), "utf8")) as { pid: number };
    return [file, pid];
  });
  return new Map(await Promise.all(pids));
}

async function signalAll(agent: AgentProcess, signal: NodeJS.Signals, among = ""): Promise<void> {
  for (const [file, pid] of await processesOf(agent)) {
    if (!file.includes(among)) continue;
    try {
      process.kill(-pid, signal);
    } catch {
      // The process has already exited.
    }
  }
}

const seenBy = async (agent: AgentProcess): Promise<DatabaseAccess> =>
  (await agent.get("/muster/v1/databases/sets/ledger")).json as DatabaseAccess;

const clientAt = (host: string, port = access.port) => {
  const { user, password } = access;
  const socket = { host, port: port ?? 0, reconnectStrategy: false } as const;
  return createClient({ socket, username: user ?? "", password: password ?? "" }).on("error", () => {});
};

/** Waits until both replicas have resynced. A set cannot fail over while both of them lack data. */
const untilReplicasOnline = (proxyHost: AgentProcess) =>
  vi.waitFor(async () => {
    const client = clientAt(proxyHost.address);
    try {
      await client.connect();
      expect((await client.info("replication")).match(/state=online/g)).toHaveLength(2);
    } finally {
      if (client.isOpen) client.destroy();
    }
  }, LONG);

/** Writes through a host's proxy until aborted, reconnecting whenever the connection drops. */
async function write(
  at: () => string,
  acknowledged: string[],
  name: string,
  over: AbortSignal,
): Promise<void> {
  for (let n = 0; !over.aborted;) {
    const host = at();
    const client = clientAt(host);
    try {
      await client.connect();
      while (!over.aborted && host === at()) {
        const keys = Array.from({ length: WRITES_IN_FLIGHT }, (_, i) => `${name}:${n + i}`);
        n += WRITES_IN_FLIGHT;
        await Promise.all(
          keys.map(async (key) => {
            await client.set(key, "x");
            acknowledged.push(key);
          }),
        );
      }
    } catch {
      await new Promise((resolve) => setTimeout(resolve, 20));
    } finally {
      if (client.isOpen) client.destroy();
    }
  }
}

test("no acknowledged write is lost when the primary's host crashes", async () => {
  const [asked] = agents as [AgentProcess];
  const spec = { name: "ledger", engine: "redis", replicas: 3, durability: "safe" };
  await untilJobSucceeds(asked, await asked.post("/muster/v1/databases", spec));
  access = await seenBy(asked);

  const acknowledged: string[] = [];
  let proxyHost = asked;
  const over = new AbortController();
  const writers = Array.from({ length: WRITERS }, (_, n) =>
    write(() => proxyHost.address, acknowledged, `writer ${n}`, over.signal),
  );
  const more = async (): Promise<void> => {
    const before = acknowledged.length;
    await vi.waitFor(() => expect(acknowledged.length).toBeGreaterThan(before + 1000), LONG);
  };
  const primaryNow = () =>
    vi.waitFor(async () => {
      const [first] = (await seenBy(proxyHost)).nodes;
      expect(first?.takes_writes).toBe(true);
      return agents.find(({ name }) => name === first?.host) as AgentProcess;
    }, LONG);

  for (let round = 0; round < ROUNDS; round += 1) {
    const primary = await primaryNow();
    const others = agents.filter((agent) => agent !== primary) as [AgentProcess, AgentProcess];
    [proxyHost] = others;
    await untilReplicasOnline(proxyHost);
    await more();
    for (const other of others) await signalAll(other, "SIGSTOP", "databases/ledger/");
    // The delay is the injected fault: the replicas fall behind.
    await new Promise((resolve) => setTimeout(resolve, REPLICA_PAUSE_MS));
    await primary.stop("SIGKILL");
    await signalAll(primary, "SIGKILL");
    for (const other of others) await signalAll(other, "SIGCONT", "databases/ledger/");
    await more();
    await primary.start();
  }
  over.abort();
  await Promise.all(writers);

  const client = clientAt(proxyHost.address);
  await client.connect();
  const missing: string[] = [];
  for (let at = 0; at < acknowledged.length; at += 1000) {
    const keys = acknowledged.slice(at, at + 1000);
    const values = await client.mGet(keys);
    missing.push(...keys.filter((_, i) => values[i] === null));
  }
  client.destroy();
  expect(missing).toEqual([]);

  // Direct writes must fail: a client may have cached the primary's address from when it was a replica.
  const [primary] = (await seenBy(proxyHost)).nodes.map(({ address }) => new URL(`redis://${address}`));
  const direct = await clientAt(primary?.hostname ?? "", Number(primary?.port)).connect();
  await expect(direct.set("direct", "x")).rejects.toThrow("NOPERM");
  expect(await direct.get(acknowledged[0] ?? "")).toBe("x");
  direct.destroy();
});
