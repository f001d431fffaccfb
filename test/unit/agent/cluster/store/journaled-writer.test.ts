import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { Level } from "level";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { WriteFailed } from "#agent/ports/cluster-stores.ts";
import { initBatchCounter, JournaledWriter } from "#agent/cluster/store/journaled-writer.ts";
import type { Database } from "#agent/cluster/store/leveldb.ts";
import { Journal } from "#agent/cluster/store/write-ahead-journal.ts";

// Tests write ordering on a real database and journal with artificially delayed writes.

/** The only overload of Level's `batch` that these tests use. */
interface Batches {
  batch(steps: readonly unknown[], options?: object): Promise<void>;
}

let dir: string;
let db: Database;
let writes: JournaledWriter;
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-unit-"));
  db = new Level<string, Uint8Array>(join(dir, "db"), { valueEncoding: "view" });
  await db.open();
  await initBatchCounter(db);
  writes = await JournaledWriter.open(db, join(dir, "journal"));
});
afterEach(async () => {
  vi.restoreAllMocks();
  await writes[Symbol.asyncDispose]();
  await db.close();
  await rm(dir, { recursive: true, force: true });
});

const put = (key: string) => [{ type: "put", key, value: Buffer.from(key) }] as const;

test("starts a write immediately if idle, otherwise after the previous one", async () => {
  const ends: (() => void)[] = [];
  const append = vi
    .spyOn(Journal.prototype, "append")
    .mockImplementation(() => new Promise<void>((resolve) => ends.push(() => resolve())));
  const first = writes.writeAhead(put("a"));
  expect(append).toHaveBeenCalledTimes(1);
  const second = writes.writeAhead(put("b"));
  await new Promise((resolve) => setImmediate(resolve));
  expect(append).toHaveBeenCalledTimes(1);
  ends[0]?.();
  await first;
  await vi.waitFor(() => expect(append).toHaveBeenCalledTimes(2));
  ends[1]?.();
  await second;
  void writes.writeAhead(put("c"));
  expect(append).toHaveBeenCalledTimes(3);
  ends[2]?.();
});

test("rejects writes queued behind a failed write without touching the database", async () => {
  const append = vi.spyOn(Journal.prototype, "append").mockRejectedValueOnce(new Error("I/O error"));
  const results = await Promise.allSettled([writes.write(put("a")), writes.write(put("b"))]);
  expect(results.map(({ status }) => status)).toEqual(["rejected", "rejected"]);
  expect(append).toHaveBeenCalledTimes(1);
  await expect(writes.write(put("c"))).rejects.toThrow(WriteFailed);
  expect(append).toHaveBeenCalledTimes(1);
  expect(await db.get("a")).toBeUndefined();
});

test("applies writes to the database in ordered batches and before any read", async () => {
  const batch = vi.spyOn(db as Batches, "batch");
  for (const value of ["1", "2", "3"]) {
    await writes.writeAhead([{ type: "put", key: "a", value: Buffer.from(value) }]);
  }
  await writes.writeAhead([{ type: "del", key: "a" }, ...put("b")]);
  expect(batch).not.toHaveBeenCalled();
  await writes.flush();
  expect(batch).toHaveBeenCalledTimes(1);
  expect([await db.get("a"), Buffer.from((await db.get("b")) ?? []).toString()]).toEqual([undefined, "b"]);
  for (let n = 0; n < 64; n += 1) await writes.writeAhead(put("c"));
  expect(batch).toHaveBeenCalledTimes(2); // 64 pending writes trigger a batch automatically.
});

test("a database failure fails the next write even if the journal works", async () => {
  vi.spyOn(db as Batches, "batch").mockRejectedValue(new Error("No space left on device"));
  await writes.writeAhead(put("a"));
  await expect(writes.flush()).rejects.toMatchObject({ name: "WriteFailed", full: true });
  await expect(writes.writeAhead(put("b"))).rejects.toBe(writes.failure);
});

test(
  "writers wait for the database instead of overwriting unapplied journal records",
  // Long timeout: every write is synced, and the disk may be busy with other tests.
  { timeout: 300_000 },
  async () => {
    // Each record takes one sector. Each journal half has 4,096, and the first record marks the opening.
    const capacity = 2 * 4096 - 1;
    const stall = Promise.withResolvers<void>();
    const batch = db.batch.bind(db) as Batches["batch"];
    vi.spyOn(db as Batches, "batch").mockImplementation(async (...args) => {
      await stall.promise;
      await batch(...args);
    });
    let written = 0;
    const writing = (async () => {
      for (let n = 0; n < capacity + 10; n += 1) {
        await writes.writeAhead(put("a"));
        written += 1;
      }
    })();
    await vi.waitFor(() => expect(written).toBe(capacity), { timeout: 290_000 });
    // Wait long enough for more journal writes to complete if they were not blocked.
    for (let n = 0; n < 10; n += 1) await writeFile(join(dir, "other"), "x", { flush: true });
    expect(written).toBe(capacity);
    stall.resolve();
    await writing;
  },
);
