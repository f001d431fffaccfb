import { readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { APPLICATION } from "#test/support/instances/application-login.ts";
import { TarantoolClient, RedisClient, type TestClient } from "./database-clients.ts";
import { TestHosts, type TestHost } from "./database-hosts-fixture.ts";

const LONG = { timeout: 40_000, interval: 100 };

describe.each([
  ["tarantool", () => TarantoolClient.start(APPLICATION)],
  ["redis", async () => new RedisClient(APPLICATION)],
] as const)("reinitializing a %s node", (engine, makeClient) => {
  const stack = new AsyncDisposableStack();
  let client: TestClient;
  let [a, b] = [] as unknown as [TestHost, TestHost];

  beforeAll(async () => {
    const all = stack.use(await TestHosts.start(engine, 2));
    client = stack.use(await makeClient());
    [a, b] = all.hosts as [TestHost, TestHost];
    await all.apply(a);
    await vi.waitFor(() => client.write(a.address, "first", "x"), LONG);
    await untilReplicated(b, "first");
  }, 60_000);
  afterAll(() => stack.disposeAsync(), 60_000);

  const untilReplicated = (at: TestHost, key: string) =>
    vi.waitFor(async () => expect(await client.read(at.address, key)).toBe("x"), LONG);

  async function resyncKeepingCopy(): Promise<void> {
    await b.reinitialize();
    await untilReplicated(b, "first");
    const { copies = [], ...status } = await b.status();
    expect(status).toMatchObject({ applied: 1, error: null });
    const [copy] = copies;
    expect(copies).toHaveLength(1);
    expect(copy?.path).toContain(b.setting.workDir);
    expect(copy?.reason).toContain("asked");
    const names = await readdir(copy?.path ?? "");
    expect(names.length).toBeGreaterThan(1);
    expect(copy?.bytes).toBeGreaterThan(0);
    // Repeating the task for the same job, as after an agent restart, is a no-op.
    await b.reinitialize();
    expect((await b.status()).copies).toEqual(copies);
    await vi.waitFor(() => client.write(a.address, "second", "x"), LONG);
    await untilReplicated(b, "second");
  }

  async function repairCorruptData(): Promise<void> {
    await corruptSnapshots(b.setting.workDir);
    b.signal("SIGKILL");
    await vi.waitFor(
      async () => expect((await b.status()).error).toMatch(/(?:exited|killed).* \(a data file is corrupt\)/),
      LONG,
    );
    await untilReplicated(b, "second");
    const { copies = [], repairedMs } = await b.status();
    expect([copies.at(-1)?.reason, repairedMs]).toEqual([
      expect.stringContaining("damaged"),
      expect.any(Number),
    ]);
  }

  async function resyncWithoutAnotherCopy(): Promise<void> {
    const before = (await b.status()).copies;
    await b.reinitialize({ keeps: false }, 3);
    await untilReplicated(b, "second");
    expect(await b.status()).toMatchObject({ error: null, copies: before });
  }

  test("resyncs and keeps a copy of the old data, also by itself if that is corrupt, unless asked to discard it", async () => {
    await resyncKeepingCopy();
    await repairCorruptData();
    await resyncWithoutAnotherCopy();
  }, 180_000);

  test("is rejected on the primary", async () => {
    await expect(a.reinitialize({ keeps: true }, 2)).rejects.toThrow("this replica is the primary");
    expect(await client.read(a.address, "first")).toBe("x");
    expect(await a.status()).toMatchObject({ applied: 1, error: null });
  });
});

/** Overwrites the second half of each snapshot file, sparing the header that identifies the database. */
async function corruptSnapshots(directory: string): Promise<void> {
  const names = await readdir(directory, { recursive: true });
  const files = names.filter((name) => /\.(?:snap|rdb)$/.test(name) && !name.includes("muster-copies"));
  for (const name of files) {
    const data = await readFile(join(directory, name));
    await writeFile(join(directory, name), data.fill("?", Math.floor(data.length / 2)));
  }
}
