import { execFile, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { RedisClient } from "#test/integration/engines/database-clients.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { sendSentinelCommand, primaryBySentinel } from "#test/support/clients/sentinel-client.ts";
import {
  declareDatabases,
  waitForDetection,
  killDatabase,
  killWithWatchdog,
  stageSet,
  type Database,
} from "#test/support/database-hosts.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { RedisClientApp, installedClients } from "#test/support/clients/redis/clients.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

// Tests unmodified Redis Sentinel clients against three hosts with one Redis each.

/** By default, one failover for each entry of `FAULTS`. */
const FAILOVERS = Number(process.env["FAILOVERS"] ?? (IS_EXTENDED ? 20 : 3));
/** Path where `.ci/setup` installs redis_exporter. */
const EXPORTER = "/opt/muster-tests/redis-exporter/usr/bin/prometheus-redis-exporter";
const LONG = { timeout: 90_000, interval: 100 };

const stack = new AsyncDisposableStack();
const databases: Database[] = [];
let agents: readonly AgentProcess[];
let fleet: TestFleet;
let set = "";
let uuids: readonly string[] = [];
/** The response or error from the Sentinel port before the replica set was created. */
let pingWithoutSet = "";

const api = async (path: string, body?: unknown) => {
  const [agent] = agents as [AgentProcess];
  const response = await agent.call(path, { method: "POST", body, auth: AUTH });
  expect(response.status, response.text).toBe(200);
};

beforeAll(async () => {
  fleet = stack.use(await TestFleet.create());
  stack.defer(async () => {
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    for (const database of databases) await killWithWatchdog(database);
  });
  agents = [await fleet.add(), await fleet.add(), await fleet.add()];
  for (const agent of agents)
    databases.push(
      ...declareDatabases(agent, agent.address, { redis: await freePort(), tarantool: 0 }, ["redis"]),
    );
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  pingWithoutSet = await sendSentinelCommand(agents[0]?.address ?? "", "PING").catch(String);
  await createSet();
});
beforeEach(async () => {
  await untilAllFollow();
  await agreedPrimaryIndex();
});
afterAll(() => stack.disposeAsync());

async function createSet(): Promise<void> {
  const [agent] = agents as [AgentProcess];
  uuids = await waitForDetection(agent, databases);
  await api("/api/v1/zone", { name: "zone" });
  await stageSet(agent, databases, uuids, { name: "shop" });
  await api("/api/v1/version");
  set = Object.keys((await agent.get("/api/v1/replicaset")).json?.data as object)[0] ?? "";
  await vi.waitFor(async () => expect(await agreedPrimaryIndex()).toBe(0), LONG);
}

/** Waits until all running agents report the same primary, and returns its index in `databases`. */
const agreedPrimaryIndex = () =>
  vi.waitFor(async () => {
    const running = agents.filter((agent) => agent.running);
    const named = await Promise.all(running.map(({ address }) => primaryBySentinel(address, "shop")));
    const [primary, ...others] = new Set(named);
    if (primary === undefined || primary === null || others.length > 0) throw new Error(named.join());
    return databases.findIndex(({ address }) => address === primary);
  }, LONG);
const untilPrimaryChanges = (before: number, after: string) =>
  vi.waitFor(async () => expect(await agreedPrimaryIndex(), after).not.toBe(before), LONG);

/**
 * Waits until both replicas are in sync. Otherwise a killed primary may have no failover candidate, and correctly
 * resumes its role after a restart.
 */
const untilAllFollow = () =>
  vi.waitFor(async () => {
    const [agent] = agents as [AgentProcess];
    const { nodes } = (await agent.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
    expect(nodes.map(({ state }) => state)).toEqual(["writes", "follows", "follows"]);
  }, LONG);

interface Target {
  readonly database: Database;
  readonly agent: AgentProcess;
  readonly next: string | undefined;
}

/** Events that cause a change of primary. */
const FAULTS: readonly (readonly [what: string, inject: (target: Target) => Promise<unknown>])[] = [
  ["master killed", ({ database }) => killDatabase(database)],
  // The switchover may target the node that was just killed and has yet to be reinitialized.
  [
    "master switched",
    async ({ next }) => {
      await api(`/api/v1/replicaset/${set}/master`, { instance_uuid: next });
      await api("/api/v1/version");
    },
  ],
  // The old primary stays up and rejects writes, but has no agent to point it at the new primary.
  ["agent of the master killed", ({ agent }) => agent.stop("SIGKILL")],
];

const median = (all: readonly number[]) => all.toSorted((a, b) => a - b)[Math.floor(all.length / 2)] ?? 0;

test("the Sentinel port is closed while there is no Redis replica set", () => {
  expect(pingWithoutSet).toContain("ECONNREFUSED");
});

test("every agent resolves a set's primary by name on both Sentinel ports", async () => {
  const [agent] = agents as [AgentProcess];
  await vi.waitFor(async () => {
    const { nodes } = (await agent.get("/muster/v1/databases/sets/shop")).json as DatabaseAccess;
    const primary = databases[await agreedPrimaryIndex()] as Database;
    expect(nodes[0]).toMatchObject({ address: primary.address, takes_writes: true });
    for (const { address } of agents) {
      const flags = await sendSentinelCommand(address, "sentinel master shop", 8001);
      expect(flags.split("\r\n")).toContain("master");
      expect(await sendSentinelCommand(address, "SENTINEL CKQUORUM shop")).toMatch(/^\+OK 3 usable/);
    }
  }, LONG);
});

test.skipIf(!existsSync(EXPORTER))("redis-cli and redis_exporter accept an agent as a Sentinel", async () => {
  const [{ address }, port] = [agents[0] as AgentProcess, await freePort()];
  const asked = await promisify(execFile)("redis-cli", [
    "-3",
    "-h",
    address,
    "-p",
    "26379",
    "sentinel",
    "masters",
  ]);
  expect(asked.stdout).toMatch(/name"? "?shop/);
  const exporter = spawn(
    EXPORTER,
    ["-redis.addr", `redis://${address}:26379`, "-web.listen-address", `127.0.0.1:${port}`],
    { stdio: "ignore" },
  );
  onTestFinished(() => void exporter.kill("SIGKILL"));
  await vi.waitFor(async () => {
    const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
    expect(metrics).toMatch(/^redis_sentinel_master_status\{.*master_name="shop",master_status="ok"\} 1$/m);
    expect(metrics).toMatch(/^redis_sentinel_master_ok_slaves\{.*\} 2$/m);
    expect(metrics).toMatch(/^redis_sentinel_master_ok_sentinels\{.*\} 3$/m);
  }, LONG);
});

test("HAProxy follows the primary through the health checks", async () => {
  const port = await freePort();
  const file = join(fleet.root, "haproxy.cfg");
  const servers = databases.map(({ host, address }) => {
    return `server ${host.name} ${address} check addr ${host.address} port 8008 inter 200 fall 1 rise 1`;
  });
  await writeFile(
    file,
    [
      "defaults",
      "mode tcp",
      "timeout connect 1s",
      "timeout client 1m",
      "timeout server 1m",
      "listen shop",
      `bind 127.0.0.1:${port}`,
      "option httpchk GET /shop/primary",
      "default-server on-marked-down shutdown-sessions",
      ...servers,
      "",
    ].join("\n"),
  );
  const haproxy = spawn("haproxy", ["-db", "-f", file], { stdio: "ignore" });
  onTestFinished(() => void haproxy.kill("SIGKILL"));
  await using client = new RedisClient(APPLICATION);
  const write = (value: string) => client.write(`127.0.0.1:${port}`, "balanced", value);
  await vi.waitFor(() => write("1"), LONG);
  const at = await agreedPrimaryIndex();
  await FAULTS[1]?.[1]({
    database: databases[at] as Database,
    agent: agents[at] as AgentProcess,
    next: uuids[(at + 1) % uuids.length],
  });
  await untilPrimaryChanges(at, "master switched");
  await vi.waitFor(() => write("2"), LONG);
  const primary = databases[await agreedPrimaryIndex()] as Database;
  expect(await client.read(primary.address, "balanced")).toBe("2");
});

test(
  `each client finds the new primary through ${FAILOVERS} failovers under writes`,
  { timeout: 900_000 },
  async () => {
    const { name, password } = APPLICATION;
    const sentinelAddresses = agents.map(({ address }) => `${address}:26379`).join();
    await using running = new AsyncDisposableStack();
    const applications = installedClients().map((client) =>
      running.use(new RedisClientApp(client, [sentinelAddresses, "shop", name, password])),
    );
    expect(applications.map((one) => one.name)).toContain("node-redis");
    const writeSince = (sinceMs: number) =>
      vi.waitFor(() => {
        const late = applications.filter(({ written }) => (written.at(-5) ?? 0) <= sinceMs);
        expect(late.map((one) => `${one.name}: ${one.stderrTail}`)).toEqual([]);
      }, LONG);
    await writeSince(0);
    const pauses = new Map(applications.map((one) => [one.name, new Map<string, number[]>()]));
    for (let n = 0; n < FAILOVERS; n += 1) {
      const [what, inject] = FAULTS[n % FAULTS.length] as (typeof FAULTS)[number];
      if (what !== "master switched") await untilAllFollow();
      const at = await agreedPrimaryIndex();
      const [database, agent] = [databases[at], agents[at]] as [Database, AgentProcess];
      const next = uuids[(at + 1) % uuids.length];
      const fromMs = Date.now();
      await inject({ database, agent, next });
      await untilPrimaryChanges(at, `${n + 1}: ${what}`);
      await writeSince(Date.now());
      for (const one of applications) {
        const known = pauses.get(one.name);
        known?.set(what, [...(known.get(what) ?? []), one.longestPause(fromMs)]);
      }
      if (!agent.running) await agent.start();
    }
    for (const [client, all] of pauses) {
      const times = [...all].map(([what, ms]) => `${what}: ${median(ms)} (at most ${Math.max(...ms)})`);
      console.log(`${client}, milliseconds without a write; ${times.join("; ")}`);
    }
  },
);
