import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { uuidOfTarantool } from "#agent/databases/engines/tarantool/own-uuid.ts";
import { openMemory } from "#agent/databases/memory.ts";

let folder: string;
beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "muster-memory-"));
});
afterEach(() => rm(folder, { recursive: true }));

test("persists local state across restarts and resets it when the uuid changes", async () => {
  const path = join(folder, "new", "instance.json");
  const open = (uuid: string | null = null) => openMemory(path, uuid);
  const promoted = { replicaset: "s", term: 3 };
  await (await open("first")).change({ promoted });
  expect((await open()).known).toMatchObject({ uuid: "first", promoted, follows: null });
  expect((await open("other")).known).toMatchObject({ uuid: "other", promoted: null });
  expect((await open("first")).known).toMatchObject({ uuid: "first", promoted: null });
  const memory = await open();
  const follows = { replicaset: "s", master: "a" };
  await Promise.all([
    memory.change({ promoted }),
    memory.change({ follows }),
    memory.change({ promoted: null }),
  ]);
  expect((await open()).known).toMatchObject({ promoted: null, follows });
  await writeFile(path, "{");
  await expect(open()).rejects.toMatchObject({ name: "StoreDamaged" });
});

test("a new database keeps a random uuid until it adopts another", async () => {
  const path = join(folder, "instance.json");
  const first = await openMemory(path, null);
  expect(first.known).toMatchObject({ uuid: expect.stringMatching(/^[\da-f-]{36}$/), drawn: true });
  const again = await openMemory(path, null);
  expect(again.known).toEqual(first.known);
  await again.adopt("from-before");
  expect((await openMemory(path, null)).known).toMatchObject({ uuid: "from-before", drawn: false });
});

test("reads a Tarantool's uuid from its newest snapshot", async () => {
  expect(await uuidOfTarantool(join(folder, "missing"))).toBeNull();
  const head = (uuid: string) => `SNAP\n0.13\nVersion: 2.6.0\nInstance: ${uuid}\nVClock: {1: 5}\n\n\u0001`;
  await writeFile(join(folder, "00000000000000000000.snap"), head("old"));
  await writeFile(join(folder, "00000000000000000005.snap"), head("new"));
  expect(await uuidOfTarantool(folder)).toBe("new");
  const noFolder = join(folder, "00000000000000000005.snap");
  await expect(uuidOfTarantool(noFolder)).rejects.toMatchObject({ kind: "path_error" });
});
