import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { Report } from "#test/bench/report.ts";
import type { UnmanagedRedis } from "#test/integration/engines/unmanaged-redis-fixture.ts";
import type { TestFleet } from "#test/support/fleet/agent-processes.ts";
import { Cluster } from "./cluster.ts";
import { askRedis, redisDataset, tarantoolDataset, type Dataset, type Endpoint } from "./datasets.ts";
import { endpointOf, PLAIN_PASSWORD, startPlainRedis, untilDurable } from "./plain-redis.ts";
import { Writer } from "./writer.ts";

interface Run {
  readonly report: Report;
  readonly cluster: Cluster;
  readonly dataset: Dataset;
  readonly writer: Writer;
  /** The database's memory limit. */
  readonly limitMb: number;
}

interface Load {
  readonly engine: EngineKind;
  readonly megabytes: number;
  readonly megabytesPerSecond: number;
}

/** Takes a large `safe` database through planned work and failures, under writes. Throws if it loses a write. */
export async function benchLargeDatabase(
  report: Report,
  fleet: TestFleet,
  { engine, megabytes, megabytesPerSecond }: Load,
): Promise<void> {
  report.chapter(`${engine}, safe, ${megabytes} MB, under up to ${megabytesPerSecond} MB/s of writes, once`);
  const cluster = await Cluster.start(fleet);
  await using dataset = engine === "redis" ? redisDataset(megabytes) : await tarantoolDataset(megabytes);
  using writer = new Writer(dataset, megabytesPerSecond);
  const run = { report, cluster, dataset, writer, limitMb: Math.ceil(1.5 * megabytes) + 128 };
  try {
    if (engine === "tarantool") await createTarantool(run);
    const plainS = engine === "redis" ? await migrateRedis(run) : null;
    await cluster.untilReady(2);
    const ownS = await step(run, "new replica", () => operate(run, "scale", "3"));
    if (plainS !== null) report.row("time for a new replica, relative to plain Redis", ownS / plainS, "×");
    const backupMs = performance.now();
    await step(run, "backup", () => operate(run, "backup"));
    await step(run, "restore", () => operate(run, "restore", "--force"), backupMs);
    await step(run, "rolling restart", () => operate(run, "upgrade", "--restart"));
    await failHosts(run);
    report.row("acknowledged writes checked, none lost", await writer.verify(), "");
  } catch (error) {
    await cluster.diagnose();
    throw error;
  } finally {
    report.row("peak memory of any agent (RSS)", cluster.peakAgentMegabytes(), "MB");
  }
}

/** Measures work up to the next acknowledged write, then verifies the data. Returns the duration in seconds. */
async function step(
  { report, writer }: Run,
  name: string,
  work: () => Promise<unknown>,
  restoredMs?: number,
): Promise<number> {
  const fromMs = performance.now();
  await work();
  await writer.untilWritten();
  const seconds = (performance.now() - fromMs) / 1000;
  const { pauseMs, megabytes } = writer.since(fromMs);
  report.row(name, seconds, "s");
  report.row(name, pauseMs / 1000, "s of longest write pause");
  report.row(name, megabytes / seconds, "MB/s written");
  await writer.verify(restoredMs);
  return seconds;
}

async function operate({ cluster }: Run, command: string, ...args: readonly string[]): Promise<void> {
  await cluster.run(command, ...args);
  await cluster.untilReady(3);
}

function create({ cluster, limitMb }: Run, ...args: readonly string[]): Promise<string> {
  return cluster.run("create", "--durability", "safe", "--replicas", "2", "--memory", `${limitMb}M`, ...args);
}

async function createTarantool(run: Run): Promise<void> {
  await create(run, "--engine", "tarantool");
  await run.cluster.untilReady(2);
  const endpoints = await run.cluster.endpoints();
  await run.dataset.fill(endpoints[0] as Endpoint);
  await run.writer.start(endpoints);
}

/** Fills a plain Redis and moves it into the cluster. Returns the seconds that a new replica took without muster. */
async function migrateRedis(run: Run): Promise<number> {
  const { cluster, dataset, writer, limitMb } = run;
  await using source = await startPlainRedis(limitMb, "appendonly no");
  await dataset.fill(endpointOf(source));
  await writer.start([endpointOf(source)]);
  const plainS = await addPlainReplica(run, source);
  const passwordFile = join(source.directory, "password");
  await writeFile(passwordFile, PLAIN_PASSWORD, { mode: 0o600 });
  const url = `redis://${endpointOf(source).address}`;
  await step(run, "follow", () => create(run, "--from", url, "--from-password-file", passwordFile));
  await step(run, "cutover", async () => {
    await writer.stop();
    await cluster.run("cutover");
    await writer.start(await cluster.endpoints());
  });
  return plainS;
}

/** As in the cluster, the new replica joins a primary and another replica that both sync each write to disk. */
async function addPlainReplica(run: Run, primary: UnmanagedRedis): Promise<number> {
  await using replicas = new AsyncDisposableStack();
  const add = async () =>
    untilDurable(replicas.use(await startPlainRedis(run.limitMb, `replicaof 127.0.0.1 ${primary.port}`)));
  await askRedis(endpointOf(primary), "CONFIG", "SET", "appendonly", "yes");
  await Promise.all([untilDurable(primary), add()]);
  return await step(run, "new replica of plain Redis", add);
}

async function failHosts(run: Run): Promise<void> {
  const { cluster } = run;
  const lost = await cluster.primaryHost();
  await step(run, "primary's host lost", () => cluster.powerOff([lost]));
  await step(run, "that host returns", async () => {
    await lost.start();
    await cluster.untilReady(3);
  });
  await step(run, "power cut (kill -9 of everything)", async () => {
    await cluster.powerOff(cluster.agents);
    await Promise.all(cluster.agents.map((agent) => agent.start()));
    await cluster.untilReady(3);
  });
}
