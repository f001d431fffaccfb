import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { uuidOfTarantool } from "#agent/databases/engines/tarantool/instance-uuid.ts";
import { openLocalState } from "#agent/databases/local-state.ts";

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-memory-"));
});
afterEach(() => rm(directory, { recursive: true }));

test("persists local state across restarts and resets it when the uuid changes", async () => {
  const path = join(directory, "new", "instance.json");
  const open = (uuid: string | null = null) => openLocalState(path, uuid);
  const promoted = { replicaset: "s", term: 3 };
  await (await open("first")).change({ promoted });
  expect((await open()).current).toMatchObject({ uuid: "first", promoted, follows: null });
  expect((await open("other")).current).toMatchObject({ uuid: "other", promoted: null });
  expect((await open("first")).current).toMatchObject({ uuid: "first", promoted: null });
  const localState = await open();
  const follows = { replicaset: "s", master: "a" };
  await Promise.all([
    localState.change({ promoted }),
    localState.change({ follows }),
    localState.change({ promoted: null }),
  ]);
  expect((await open()).current).toMatchObject({ promoted: null, follows });
  await writeFile(path, "{");
  await expect(open()).rejects.toMatchObject({ name: "StoreDamaged" });
});

test("a new database keeps a random uuid until it adopts another", async () => {
  const path = join(directory, "instance.json");
  const first = await openLocalState(path, null);
  expect(first.current).toMatchObject({ uuid: expect.stringMatching(/^[\da-f-]{36}$/), drawn: true });
  const again = await openLocalState(path, null);
  expect(again.current).toEqual(first.current);
  await again.adopt("from-before");
  expect((await openLocalState(path, null)).current).toMatchObject({ uuid: "from-before", drawn: false });
});

test("only a router keeps its uuid when its data has another", async () => {
  const open = (dataUuid: string) => openLocalState(join(directory, "router.json"), null, { dataUuid });
  await (await open("first")).change({ isRouter: true });
  const router = await open("second");
  expect(router.current.uuid).toBe("first");
  await router.change({ follows: { replicaset: "set", master: "first" } });
  expect((await open("second")).current.uuid).toBe("second");
});

test("reads a Tarantool's uuid from its newest snapshot", async () => {
  expect(await uuidOfTarantool(join(directory, "missing"))).toBeNull();
  const head = (uuid: string) => `SNAP\n0.13\nVersion: 2.6.0\nInstance: ${uuid}\nVClock: {1: 5}\n\n\u0001`;
  await writeFile(join(directory, "00000000000000000000.snap"), head("old"));
  await writeFile(join(directory, "00000000000000000005.snap"), head("new"));
  expect(await uuidOfTarantool(directory)).toBe("new");
  const noDirectory = join(directory, "00000000000000000005.snap");
  await expect(uuidOfTarantool(noDirectory)).rejects.toMatchObject({ kind: "path_error" });
});
