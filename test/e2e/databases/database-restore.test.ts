import { writeFile } from "node:fs/promises";
import { join } from "node:path";

import S3rver from "@20minutes/s3rver";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { RedisClient, TarantoolClient, type TestClient } from "#test/integration/engines/database-clients.ts";
import { AUTH, formCluster, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import {
  addDatabaseHost,
  waitForDetection,
  killWithWatchdog,
  KINDS,
  stageSet,
  type Database,
  type Kind,
} from "#test/support/database-hosts.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";

import { primaryRecordOf } from "./primary-record.ts";

// Tests restoring a replica set on three hosts after an application error, with real primary election.

const LONG = { timeout: 90_000, interval: 200 };
const stack = new AsyncDisposableStack();
const sets: Record<Kind, Database[]> = { tarantool: [], redis: [] };
let clients: Record<Kind, TestClient>;
let agents: readonly AgentProcess[] = [];

/** Starts a local S3 server and returns the agent settings for storing backups in it. */
async function startBucket(dir: string): Promise<Readonly<Record<string, string>>> {
  const configureBuckets = [{ name: "backups" }];
  const directory = join(dir, "bucket");
  const server = new S3rver({ address: "127.0.0.1", port: 0, silent: true, directory, configureBuckets });
  const { port } = await server.run();
  stack.defer(() => server.close());
  const keyFile = join(dir, "bucket-key");
  await writeFile(keyFile, "S3RVER:S3RVER\n");
  return {
    MUSTER_DATABASE_BACKUP_S3_ENDPOINT: `http://127.0.0.1:${port}`,
    MUSTER_DATABASE_BACKUP_S3_BUCKET: "backups",
    MUSTER_DATABASE_BACKUP_S3_KEY_FILE: keyFile,
  };
}

beforeAll(async () => {
  const fleet = stack.use(await TestFleet.create());
  const bucket = await startBucket(fleet.root);
  stack.defer(async () => {
    await Promise.all(agents.map((agent) => agent.stop("SIGKILL")));
    for (const database of KINDS.flatMap((kind) => sets[kind])) await killWithWatchdog(database);
  });
  const hosts = [await addDatabaseHost(fleet), await addDatabaseHost(fleet), await addDatabaseHost(fleet)];
  for (const database of hosts.flat()) sets[database.kind].push(database);
  agents = sets.redis.map(({ host }) => host);
  for (const { env } of agents) Object.assign(env, bucket);
  clients = {
    tarantool: stack.use(await TarantoolClient.start(APPLICATION)),
    redis: stack.use(new RedisClient(APPLICATION)),
  };
  await Promise.all(agents.map((agent) => agent.start()));
  await formCluster(agents);
  await call("/api/v1/zone", { name: "zone" });
}, 120_000);
afterAll(() => stack.disposeAsync(), 60_000);

async function call(path: string, body?: unknown, method = "POST") {
  const [agent] = agents as [AgentProcess];
  const response = await agent.call(path, { method, body, auth: AUTH });
  expect(response.status, response.text).toBeLessThan(300);
  return response.json;
}

/** Waits for a job to end and asserts that it succeeded. */
async function expectJobSuccess({ job }: { readonly job: number }): Promise<void> {
  const ended = await vi.waitFor(async () => {
    const found = await call(`/muster/v1/jobs/${job}`, undefined, "GET");
    expect(found.ended_at_ms).not.toBeNull();
    return found;
  }, LONG);
  expect(ended, JSON.stringify(ended)).toMatchObject({ status: "success" });
}

describe.each(KINDS.filter((kind) => IS_EXTENDED || kind === "redis"))("a set with %s", (kind) => {
  const databases = sets[kind];
  let uuids: readonly string[];
  const untilAllRead = (key: string, value: string | null) =>
    Promise.all(
      databases.map(({ address }) =>
        vi.waitFor(async () => expect(await clients[kind].read(address, key)).toBe(value), LONG),
      ),
    );
  const untilWritten = (at: number, key: string) =>
    vi.waitFor(() => clients[kind].write((databases[at] as Database).address, key, "x"), LONG);

  async function restoreOnSecondNode(): Promise<void> {
    uuids = await waitForDetection(agents[0] as AgentProcess, databases);
    await stageSet(agents[0] as AgentProcess, databases, uuids);
    await call("/api/v1/version");
    await untilWritten(0, "first");
    await untilAllRead("first", "x");
    await expectJobSuccess(await call(`/muster/v1/databases/${uuids[0]}/backup`));
    const { backups } = await call("/muster/v1/databases/backups", undefined, "GET");
    const backup = backups.find(({ engine }: { engine: string }) => engine === kind).id;
    await untilWritten(0, "mistake");
    await untilAllRead("mistake", "x");

    await expectJobSuccess(await call(`/muster/v1/databases/${uuids[1]}/restore`, { backup }));
    await untilWritten(1, "after");
    await untilAllRead("mistake", null);
    await untilAllRead("first", "x");
    await untilAllRead("after", "x");
    await expect(clients[kind].write((databases[0] as Database).address, "k", "x")).rejects.toThrow();
  }

  async function crashAndRestartPrimaryHost(): Promise<void> {
    const { host } = databases[1] as Database;
    // Until the in-sync replicas are recorded, the set would wait for this host instead of failing over. Redis also
    // records its start position, which takes a replicated write.
    await untilWritten(1, "replicated");
    await untilAllRead("replicated", "x");
    await vi.waitFor(async () => {
      const record = await primaryRecordOf(host, uuids[1] ?? "");
      expect(record?.synced).toHaveLength(2);
      if (kind === "redis") expect(record?.began).toBeDefined();
    }, LONG);
    await host.stop("SIGKILL");
    await killWithWatchdog(databases[1] as Database);
    await vi.waitFor(
      () =>
        Promise.any(
          [0, 2].map((at) => clients[kind].write((databases[at] as Database).address, "later", "x")),
        ),
      LONG,
    );
    await host.start();
    await untilAllRead("later", "x");
    await untilAllRead("after", "x");
    await untilAllRead("mistake", null);
  }

  test("restores a backup on all hosts, and keeps it when the new primary's host fails", async () => {
    await restoreOnSecondNode();
    await crashAndRestartPrimaryHost();
  });
});
