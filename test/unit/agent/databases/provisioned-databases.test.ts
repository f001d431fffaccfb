import { mkdtemp, readdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { ProvisionedDatabases } from "#agent/databases/provisioned-databases.ts";
import { freePorts } from "#test/support/fleet/free-port.ts";

test("persists all concurrently added databases", async () => {
  const dataDir = await mkdtemp(join(tmpdir(), "muster-ordered-"));
  await using _ = { [Symbol.asyncDispose]: () => rm(dataDir, { recursive: true }) };
  const names = ["a", "b", "c", "d"];
  const ordered = new ProvisionedDatabases(dataDir);
  const port = await freePorts("127.0.0.1", names.length);
  const desired = names.map((name, i) => {
    return { uuid: crypto.randomUUID(), name, engine: "redis", port: port + i } as const;
  });
  await Promise.all(desired.map((one) => ordered.add(one, "127.0.0.1")));
  const persistedNames = async () =>
    (await new ProvisionedDatabases(dataDir).settings()).map(({ name }) => name).toSorted();
  expect(await persistedNames()).toEqual(names);

  await Promise.all(desired.slice(1).map(({ uuid }) => ordered.remove(uuid, { keeps: false })));
  expect(await persistedNames()).toEqual(["a"]);

  // Adding a database on a used port waits until the previous one is removed.
  const next = ordered.add({ uuid: crypto.randomUUID(), name: "e", engine: "redis", port }, "127.0.0.1");
  await ordered.remove(desired[0]?.uuid ?? "", { keeps: false });
  expect((await next).name).toBe("e");
  expect(await persistedNames()).toEqual(["e"]);
});

test("retained data does not overwrite data retained earlier", async () => {
  const dataDir = await mkdtemp(join(tmpdir(), "muster-ordered-"));
  await using _ = { [Symbol.asyncDispose]: () => rm(dataDir, { recursive: true }) };
  const ordered = new ProvisionedDatabases(dataDir);
  const port = await freePorts("127.0.0.1", 1);
  for (const uuid of ["a", "b", "c"]) {
    await ordered.add({ uuid, name: "shop", engine: "redis", port }, "127.0.0.1");
    await ordered.remove(uuid, { keeps: true });
  }
  expect(await readdir(join(dataDir, "databases"))).toEqual([
    "ordered.json",
    "shop.former",
    "shop.former~1",
    "shop.former~2",
  ]);
});

test("a database named NAME.former and the kept files of NAME never share a directory", async () => {
  const dataDir = await mkdtemp(join(tmpdir(), "muster-ordered-"));
  await using _ = { [Symbol.asyncDispose]: () => rm(dataDir, { recursive: true }) };
  const ordered = new ProvisionedDatabases(dataDir);
  const port = await freePorts("127.0.0.1", 2);
  const keepShop = async () => {
    await ordered.add({ uuid: "a", name: "shop", engine: "redis", port }, "127.0.0.1");
    return ordered.remove("a", { keeps: true });
  };
  await keepShop();
  await ordered.add({ uuid: "b", name: "shop.former", engine: "redis", port: port + 1 }, "127.0.0.1");
  expect(await keepShop()).toBe(join(dataDir, "databases", "shop.former~2"));
});
