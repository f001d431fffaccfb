import { randomBytes } from "node:crypto";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, test, vi } from "vitest";

import { createLevelDatabase } from "#agent/cluster/store/leveldb.ts";
import type { DiskStores } from "#agent/cluster/store/open-stores.ts";
import { DeletedDataPurger } from "#agent/cluster/store/purge-deleted-data.ts";
import { StoreFixture } from "#test/unit/agent/cluster/store/store-fixture.ts";

/** Random marker, so that table compression cannot hide it from a byte search. */
const secret = randomBytes(32).toString("hex");

/** Appends `count` log entries that each contain the secret. */
async function fill({ log }: DiskStores, from: number, count: number, bytes: number): Promise<void> {
  for (let index = from; index < from + count; index += 1) {
    const entry = {
      index,
      term: 1,
      kind: "command",
      data: `${secret} ${randomBytes(bytes).toString("hex")}`,
    } as const;
    const hardState = { term: 1, vote: null, commit: index };
    await log.append({ truncateFrom: null, entries: [entry], hardState, sync: true });
  }
}

/** Returns the files that contain `text`. Retries if a LevelDB compaction deletes a file mid-scan. */
async function filesWith(text: string, root: string): Promise<string[]> {
  const found: string[] = [];
  try {
    for (const file of await readdir(root, { recursive: true, withFileTypes: true })) {
      const path = join(file.parentPath, file.name);
      if (file.isFile() && (await readFile(path)).includes(text)) found.push(path);
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return filesWith(text, root);
    throw error;
  }
  return found;
}

test.each([
  ["a few entries, just written", [5], 500],
  ["entries from several runs", [5, 5, 5], 500],
  ["entries spread over many tables", [60, 60, 60], 50_000],
])("leaving a cluster erases its data from all files: %s", async (_what, runs, bytes) => {
  await using directory = await StoreFixture.create();
  let next = 1;
  for (const [i, count] of runs.entries()) {
    await directory.use(async (stores) => {
      await fill(stores, next, count, bytes);
      next += count;
      if (i < runs.length - 1) return;
      expect(await filesWith(secret, directory.root)).not.toEqual([]);
      await stores.forgetCluster();
      expect(await filesWith(secret, directory.root)).toEqual([]);
    });
  }
  await directory.use(async (stores) => {
    expect((await stores.log.load()).entries).toEqual([]);
    await fill(stores, 1, 1, bytes);
  });
});

test("leaving a cluster erases its data despite concurrent reads", async () => {
  await using directory = await StoreFixture.create();
  await directory.use(async (stores) => {
    await fill(stores, 1, 40, 50_000);
    const over = new AbortController();
    const read = async (): Promise<void> => {
      while (!over.signal.aborted) await stores.log.load();
    };
    const readers = [read(), read(), read()];
    await stores.forgetCluster();
    over.abort();
    await Promise.all(readers);
    expect(await filesWith(secret, directory.root)).toEqual([]);
  });
});

test("a failed purge is retried although nothing more was deleted", async () => {
  await using directory = await StoreFixture.create();
  await using db = createLevelDatabase(directory.dir);
  await db.open();
  const clearJournal = vi.fn<() => Promise<void>>().mockResolvedValue();
  const purger = new DeletedDataPurger({ db, writes: { clearJournal }, log: directory.log });
  await purger.clear({ removed: true });
  clearJournal.mockRejectedValueOnce(new Error("ENOSPC"));
  await purger.clear({ removed: true });

  clearJournal.mockClear();
  await purger.clear({ removed: false });
  await purger.clear({ removed: false });
  expect(clearJournal).toHaveBeenCalledOnce();
});
