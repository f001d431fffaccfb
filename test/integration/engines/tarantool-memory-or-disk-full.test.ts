import { execFileSync, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { open, rm } from "node:fs/promises";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { RetainedCopies } from "#agent/databases/data/retained-copies.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { TarantoolHarness, type TestTarantool } from "./tarantool-fixture.ts";
import { untilReplicated, memberSpec, LONG_MS } from "./tarantool-replica-set-helpers.ts";

const MIB = 1024 * 1024;

let harness: TarantoolHarness;
const mounted: TestTarantool[] = [];
beforeEach(async () => {
  harness = await TarantoolHarness.make();
});
afterEach(async () => {
  for (const one of mounted.splice(0)) {
    await one.kill();
    // Tarantool's child process uses the directory until it notices that its parent has exited.
    execFileSync("umount", ["--lazy", one.process.directory]);
  }
  await harness[Symbol.asyncDispose]();
});

/** Starts a database on a small dedicated tmpfs. Returns null if mounting is not permitted. */
async function startOnSmallDisk(): Promise<TestTarantool | null> {
  const one = await harness.start();
  await one.kill();
  const options = ["-t", "tmpfs", "-o", "size=24m", "tmpfs", one.process.directory];
  if (spawnSync("mount", options).status !== 0) return null;
  mounted.push(one);
  await one.restart();
  return one;
}

async function fill(path: string): Promise<void> {
  await using file = await open(path, "w");
  for (const size of [64 * 1024, 4096, 1]) {
    while (
      await file.write(Buffer.alloc(size)).then(
        () => true,
        () => false,
      )
    );
  }
}

const refusal = async (one: TestTarantool) => (await one.engine.report()).refuses;

test("a primary reports full memory and can be switched over", async () => {
  const [a, b] = [await harness.start(), await harness.start()];
  const set = [a, b] as const;
  await a.engine.configure({ ...memberSpec(a, set), cfg: { memtx_memory: 32 * MIB } });
  await b.engine.configure({ ...memberSpec(b, set), cfg: { memtx_memory: 96 * MIB } });
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  expect(await refusal(a)).toBeUndefined();
  const ballast = "x".repeat(50_000);
  let last = 0;
  await expect(
    (async () => {
      for (; ; last += 1) await a.write(String(last), ballast);
    })(),
  ).rejects.toThrow("Failed to allocate");
  await vi.waitFor(
    async () => {
      await a.write("another", ballast).catch(() => {});
      const { refuses, isMemoryFull } = await a.engine.report();
      expect([refuses, isMemoryFull]).toEqual([expect.stringContaining("the memory limit is reached"), true]);
    },
    { timeout: LONG_MS },
  );
  const position = await a.engine.fenceWrites();
  await b.engine.promote({ after: position, timeoutMs: LONG_MS });
  await b.write("more", ballast);
  expect(await b.read(String(last - 1))).toBe(ballast);
  expect(await refusal(b)).toBeUndefined();
});

test("a primary reports a full disk, can be switched over, and replicates once space is freed", async ({
  skip,
}) => {
  const a = await startOnSmallDisk();
  if (a === null) return skip("only root may mount a small disk");
  const b = await harness.start();
  const set = [a, b] as const;
  for (const each of set) await each.engine.configure(memberSpec(each, set));
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  await a.write("first", "yes");
  expect(await refusal(a)).toBeUndefined();
  const ballast = join(a.process.directory, "ballast");
  await fill(ballast);
  // Write random data, because the WAL is compressed.
  const write = () => a.write("second", randomBytes(60_000).toString("hex"));
  await expect(
    (async () => {
      for (;;) await write();
    })(),
  ).rejects.toThrow("Failed to write to disk");
  await vi.waitFor(
    async () => {
      await write().catch(() => {});
      expect(await refusal(a)).toContain("write-ahead log");
    },
    { timeout: LONG_MS },
  );
  const position = await a.engine.fenceWrites();
  await b.engine.promote({ after: position, timeoutMs: LONG_MS });
  await a.engine.configure(memberSpec(a, [b, a]));
  await b.write("third", "yes");
  await rm(ballast);
  await vi.waitFor(
    async () => {
      await a.engine.configure(memberSpec(a, [b, a]));
      expect(await a.read("third")).toBe("yes");
    },
    { timeout: LONG_MS },
  );
  await b.write("fourth", "yes");
  await untilReplicated(a, "fourth", "yes");
  expect(await refusal(a)).toBeUndefined();
  return undefined;
});

test("logs are reclaimed, except those of a connected replica, and one that was away needs a resync", async () => {
  const [a, b, c] = [await harness.start(), await harness.start(), await harness.start()];
  const set = [a, b, c] as const;
  for (const each of set) await each.engine.configure(memberSpec(each, set));
  await a.engine.promote({ after: null, timeoutMs: LONG_MS });
  await a.write("first", "yes");
  for (const each of [b, c]) await untilReplicated(each, "first", "yes");
  await c.kill();
  for (let n = 0; n < 100; n += 1) await a.write("second", randomBytes(60_000).toString("hex"));
  const bytes = () => new RetainedCopies({ data: () => tarantoolFiles(a.process.directory) }).dataBytes();
  expect(await bytes()).toBeGreaterThan(5 * MIB);
  await vi.waitFor(
    async () => {
      await a.engine.disk.reclaim(100 * MIB);
      expect(await bytes()).toBeLessThan(MIB);
    },
    { timeout: LONG_MS, interval: 200 },
  );
  await a.write("third", "yes");
  await untilReplicated(b, "third", "yes");
  await c.restart();
  await vi.waitFor(
    () => expect(c.engine.configure(memberSpec(c, set))).rejects.toThrow("no longer has the changes"),
    {
      timeout: LONG_MS,
    },
  );
  await a.restart();
  await a.engine.configure(memberSpec(a, set));
  expect(await a.read("third")).toBe("yes");
});
