import { spawn } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";

import { createClient } from "redis";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { connect } from "#test/bench/postgres/deployment.ts";
import { peakMegabytes } from "#test/bench/process-stats.ts";
import type { Report } from "#test/bench/report.ts";
import { percentile } from "#test/bench/statistics.ts";
import { untilJobSucceeds, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";

const BUSY_PROCESSES = 30;
const WRITE_INTERVAL_MS = 100;
/** A write that waits longer counts as failed. */
const WRITE_MS_MAX = 30_000;

/** Counts failovers and failed writes of a `fast` and a `safe` Redis and a PostgreSQL while other processes saturate all cores. */
export async function benchBusyHost(report: Report, fleet: TestFleet, minutes: number): Promise<void> {
  report.chapter(`three agents beside ${BUSY_PROCESSES} stress processes, ${minutes} minutes`);
  const [agent] = (await fleet.startCluster(3)) as [AgentProcess];
  const databases = [
    await createDatabase(agent, { name: "fast", durability: "fast" }),
    await createDatabase(agent, { name: "safe", durability: "safe" }),
    await createDatabase(agent, { name: "postgresql", engine: "postgres" }),
  ];
  const writes = await besideStress(minutes, (endMs) =>
    Promise.all(databases.map(({ urls: [url = ""] }) => writeUntil(url, endMs))),
  );
  for (const [at, before] of databases.entries()) {
    const { name } = before;
    const { latenciesMs = [], failed = NaN } = writes[at] ?? {};
    const failovers = electionsOf(await accessOf(agent, name)).difference(electionsOf(before));
    report.row(`${name}, acknowledged`, latenciesMs.length, "writes");
    report.row(`${name}, failed`, failed, "writes");
    report.row(`${name}, failovers`, failovers.size, "times");
    report.row(`${name}, p50`, percentile(latenciesMs, 0.5), "ms");
    report.row(`${name}, slowest`, Math.max(...latenciesMs), "ms");
  }
  const peaks = fleet.agents.map(({ pid }) => peakMegabytes(pid));
  report.row("largest agent", Math.max(...peaks), "MB of memory (peak RSS)");
}

async function createDatabase(
  agent: AgentProcess,
  fields: { readonly name: string; readonly engine?: string; readonly durability?: string },
): Promise<DatabaseAccess> {
  await untilJobSucceeds(agent, await agent.post("/muster/v1/databases", { ...fields, replicas: 3 }));
  await agent.until("the database accepts writes at its port", async () => {
    const [url = ""] = (await accessOf(agent, fields.name)).urls;
    return (await writeUntil(url, performance.now() + WRITE_INTERVAL_MS)).failed === 0;
  });
  return accessOf(agent, fields.name);
}

async function accessOf(agent: AgentProcess, name: string): Promise<DatabaseAccess> {
  return (await agent.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
}

function electionsOf({ history }: DatabaseAccess): ReadonlySet<number> {
  return new Set(history.filter(({ event }) => event === "elected").map(({ at_ms }) => at_ms));
}

/** Gives each `stress` a session of its own, because the kernel divides CPU time between sessions first. */
async function besideStress<T>(minutes: number, work: (endMs: number) => Promise<T>): Promise<T> {
  using stack = new DisposableStack();
  const args = ["--cpu", "1", "--timeout", `${minutes * 60 + WRITE_MS_MAX / 1000}s`];
  for (let n = 0; n < BUSY_PROCESSES; n += 1) {
    const stress = spawn("stress", args, { stdio: "ignore", detached: true });
    stack.defer(() => {
      if (stress.pid !== undefined && stress.exitCode === null) process.kill(-stress.pid, "SIGKILL");
    });
  }
  return await work(performance.now() + minutes * 60_000);
}

/** Writes on one connection, without retries, so that a closed connection counts as a failed write. */
async function writeUntil(url: string, endMs: number): Promise<{ latenciesMs: number[]; failed: number }> {
  using writer = url.startsWith("postgres") ? postgresWriter(url) : redisWriter(url);
  const result = { latenciesMs: [] as number[], failed: 0 };
  for (let fromMs = performance.now(); fromMs < endMs; fromMs = performance.now()) {
    try {
      await writer.write();
      result.latenciesMs.push(performance.now() - fromMs);
    } catch (error) {
      console.log(`  a write failed: ${errorMessage(error)}`);
      result.failed += 1;
    }
    await sleep(Math.max(0, fromMs + WRITE_INTERVAL_MS - performance.now()));
  }
  return result;
}

interface Writer extends Disposable {
  /** Connects first, if the connection is closed. */
  readonly write: () => Promise<unknown>;
}

function redisWriter(url: string): Writer {
  const socket = { reconnectStrategy: false, socketTimeout: WRITE_MS_MAX } as const;
  const client = createClient({ url, RESP: 2, socket }).on("error", () => {});
  return {
    async write() {
      if (!client.isOpen) await client.connect();
      await client.sendCommand(["INCR", "counter"]);
    },
    [Symbol.dispose]: () => client.isOpen && client.destroy(),
  };
}

function postgresWriter(url: string): Writer {
  let client: Awaited<ReturnType<typeof connect>> | null = null;
  const close = (): void => {
    client?.[Symbol.dispose]();
    client = null;
  };
  return {
    async write() {
      client ??= await connect(url, WRITE_MS_MAX);
      // Creating a large object is a write that needs no table.
      await client.query("SELECT lo_create(0)").catch((error: unknown) => {
        close();
        throw error;
      });
    },
    [Symbol.dispose]: close,
  };
}
