import { afterEach, beforeEach, expect, test } from "vitest";

import { df } from "#test/support/disk-space.ts";
import { syncsDuring } from "#test/support/fsync-recorder.ts";

import { StoreFixture } from "./store-fixture.ts";

let directory: StoreFixture;
beforeEach(async () => {
  directory = await StoreFixture.create();
});
afterEach(() => directory[Symbol.asyncDispose]());

test("free space matches df and excludes blocks reserved for root", async () => {
  await directory.use(async ({ disk }) => {
    const { freeBytes, totalBytes } = await disk.space();
    const { size, available } = df(directory.dir);
    expect(totalBytes).toBe(size);
    // Allow 1% for concurrent writers. Wrongly counting root's reserved blocks would add several percent.
    expect(Math.abs(freeBytes - available)).toBeLessThan(size / 100);
  });
});

test("the journal is preallocated, renamed and synced before use", async () => {
  const synced = await syncsDuring(() => directory.use(() => Promise.resolve()));
  expect(synced).toEqual([
    { path: `${directory.dir}.journal.new`, holds: 4 * 1024 * 1024 },
    { path: directory.root, holds: ["store", "store.journal"] },
  ]);
});

test("the disk probe and the free-space check on reopen sync their writes", async () => {
  await directory.use(async ({ disk }) => {
    const canary = { path: `${directory.dir}.canary`, holds: 4096 };
    expect(await syncsDuring(() => disk.probe())).toEqual([canary]);
    expect(await syncsDuring(() => disk.probe())).toEqual([canary]);
    expect(await syncsDuring(() => disk.reopen())).toEqual([
      { path: `${directory.dir}.proof`, holds: 256 * 1024 },
    ]);
  });
});
