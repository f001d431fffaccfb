import {
  cp,
  mkdir,
  mkdtemp,
  readdir,
  readFile,
  rm,
  stat,
  truncate,
  unlink,
  writeFile,
} from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { StoreDamaged, type Stores } from "#agent/ports/cluster-stores.ts";
import { openStores } from "#agent/cluster/store/open-stores.ts";
import { entry } from "#test/support/suites/store.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

// Tests corruption of a closed database's files that LevelDB itself silently accepts.

let root: string;
let dir: string;

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-lost-"));
  dir = join(root, "store");
});

afterEach(() => rm(root, { recursive: true, force: true }));

async function withStores<T>(use: (stores: Stores) => Promise<T>): Promise<T> {
  await using stores = await openStores(dir, { log: new RecordingLog() });
  return await use(stores);
}

const load = (): ReturnType<Stores["log"]["load"]> => withStores((stores) => stores.log.load());

async function expectDamage(): Promise<string> {
  const error: unknown = await load().catch((reason: unknown) => reason);
  expect(error).toBeInstanceOf(StoreDamaged);
  expect((error as StoreDamaged).advice).toContain("join it to the cluster again");
  return (error as StoreDamaged).message;
}

/** Writes a mix of entries and votes, each synced separately, as a voter would. */
async function append(stores: Stores, from: number, to: number): Promise<void> {
  for (let index = from; index <= to; index += 1) {
    const hardState = { term: index, vote: index % 2 === 0 ? "a" : null, commit: index - 1 };
    await stores.log.append({
      truncateFrom: null,
      entries: index % 3 === 0 ? [] : [entry(index - Math.floor(index / 3), 1, "x".repeat(200))],
      hardState,
      sync: true,
    });
  }
}

async function writeAheadLog(): Promise<string> {
  const [file, ...more] = (await readdir(dir)).filter((name) => name.endsWith(".log"));
  expect(more).toEqual([]);
  return join(dir, file ?? "");
}

async function flip(file: string, at: number): Promise<void> {
  const bytes = await readFile(file);
  bytes[at] = (bytes[at] ?? 0) ^ 0x10;
  await writeFile(file, bytes);
}

describe("a flipped byte in LevelDB's write-ahead log", () => {
  const APPENDS = 600;

  test(
    "is repaired from the journal or detected, never silently losing data",
    { timeout: 30_000 },
    async () => {
      await withStores((stores) => append(stores, 1, APPENDS));
      const file = basename(await writeAheadLog());
      const whole = join(root, "whole");
      await cp(dir, whole, { recursive: true });
      const journal = await readFile(`${dir}.journal`);
      const all = await load();
      expect(all.hardState.term).toBe(APPENDS);
      const { size } = await stat(join(whole, file));
      expect(size).toBeGreaterThan(2 * 32_768); // With several 32 KiB blocks, corrupting the first loses writes from the middle of the log.
      const seen = { noticed: 0, whole: 0 };
      for (let at = 5; at < size; at += 1499) {
        await rm(dir, { recursive: true });
        await cp(whole, dir, { recursive: true });
        await writeFile(`${dir}.journal`, journal);
        await flip(join(dir, file), at);
        const found: unknown = await load().catch((reason: unknown) => reason);
        if (found instanceof StoreDamaged) {
          expect(found.message, `at ${at}`).toContain("lost writes that were on disk");
          seen.noticed += 1;
        } else {
          expect(found, `at ${at}`).toEqual(all);
          seen.whole += 1;
        }
      }
      expect(Math.min(seen.noticed, seen.whole)).toBeGreaterThan(2);
    },
  );

  test("is repaired in a last batch that holds only a vote", async () => {
    const vote = { term: 9, vote: "b", commit: 0 };
    await withStores((stores) => append(stores, 1, 8));
    await load();
    await withStores((stores) =>
      stores.log.append({ truncateFrom: null, entries: [], hardState: vote, sync: true }),
    );
    const file = await writeAheadLog();
    await flip(file, (await stat(file)).size - 1);
    expect((await load()).hardState).toEqual(vote);
  });
});

describe("the write counter", () => {
  const unsynced = (stores: Stores): Promise<void> =>
    stores.log.append({
      truncateFrom: null,
      entries: [],
      hardState: { term: 9, vote: "a", commit: 5 },
      sync: false,
    });

  test("tolerates the loss of an unsynced batch in a power cut", async () => {
    await withStores((stores) => append(stores, 1, 8));
    await load();
    let durable = 0;
    await withStores(async (stores) => {
      await append(stores, 10, 10);
      durable = (await stat(await writeAheadLog())).size;
      await unsynced(stores);
    });
    expect((await stat(await writeAheadLog())).size).toBeGreaterThan(durable);
    await truncate(await writeAheadLog(), durable);
    expect((await load()).hardState.commit).toBe(9);
  });

  test("continues across leaving a cluster and a log reset", async () => {
    await withStores(async (stores) => {
      await append(stores, 1, 5);
      await stores.forgetCluster();
      await append(stores, 1, 2);
      await stores.log.reset({ term: 9, vote: null, commit: 7 });
    });
    expect(await load()).toEqual({ hardState: { term: 9, vote: null, commit: 7 }, entries: [], cut: 0 });
  });

  test("detects a database replaced by an empty or older copy", async () => {
    await withStores((stores) => append(stores, 1, 5));
    await cp(dir, join(root, "older"), { recursive: true });
    await withStores((stores) => append(stores, 6, 7));
    await rm(dir, { recursive: true });
    await cp(join(root, "older"), dir, { recursive: true });
    expect(await expectDamage()).toContain("(5 remain)");
    await rm(dir, { recursive: true });
    expect(await expectDamage()).toContain("(0 remain)");
  });
});

describe("without CURRENT", () => {
  test.each([
    ["the write-ahead log", /\.log$/],
    ["a manifest", /^MANIFEST/],
    ["tables", /\.ldb$/],
  ])("a database with only %s left is reported as damaged, not recreated", async (_what, kept) => {
    await withStores((stores) => append(stores, 1, 5));
    await load(); // Reopening moves the write-ahead log into a table.
    await unlink(`${dir}.journal`);
    for (const name of await readdir(dir)) if (!kept.test(name)) await unlink(join(dir, name));
    expect(await readdir(dir)).not.toEqual([]);
    expect(await expectDamage()).toContain("is missing its CURRENT file");
    expect(await readdir(dir)).not.toContain("CURRENT");
  });

  test("recreates the database after an interrupted first start", async () => {
    await mkdir(dir);
    for (const name of ["LOCK", "MANIFEST-000001", "000001.dbtmp"]) await writeFile(join(dir, name), "");
    expect((await load()).entries).toEqual([]);
  });
});
