import { mkdir, mkdtemp, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";
import { redisFiles } from "#agent/databases/engines/redis/data-files.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { RetainedCopies } from "#agent/databases/data/retained-copies.ts";

const METADATA = { at: Date.UTC(2026, 11, 21, 5), reason: "it differs", engine: "tarantool", uuid: "b" };
const COPY = "2026-12-21T050000.000Z";

let directory: string;
let copies: RetainedCopies;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-copies-"));
  for (const name of ["1.snap", "1.xlog", "2.vylog", "init.lua", "muster.pid", "output.log"])
    await writeFile(join(directory, name), name);
  await mkdir(join(directory, "512", "0"), { recursive: true });
  await writeFile(join(directory, "512", "0", "1.run"), "vinyl");
  copies = new RetainedCopies({ data: () => tarantoolFiles(directory) });
});
afterEach(() => rm(directory, { recursive: true }));

const remainingFiles = async () => (await readdir(directory)).toSorted();
const OTHERS = ["init.lua", "muster-copies", "muster.pid", "output.log"];

test("all data files are moved aside, and nothing else", async () => {
  await copies.setAside(METADATA);
  expect(await remainingFiles()).toEqual(OTHERS);
  const path = join(directory, "muster-copies", COPY);
  expect(await copies.list()).toEqual([
    { name: COPY, path, atMs: METADATA.at, bytes: 24, reason: "it differs" },
  ]);
  expect((await readdir(path)).toSorted()).toEqual(["1.snap", "1.xlog", "2.vylog", "512", "about.json"]);
  expect(await readFile(join(path, "512", "0", "1.run"), "utf8")).toBe("vinyl");
  await copies.remove(COPY);
  expect(await copies.list()).toEqual([]);
});

test("creates no copy without data files", async () => {
  await copies.setAside(METADATA);
  await expect(copies.setAside({ ...METADATA, at: METADATA.at + 1 })).rejects.toThrow("no data files");
  expect(await copies.list()).toHaveLength(1);
});

test("completes an interrupted move, or ignores it if it had not started", async () => {
  await copies.setAside(METADATA);
  const path = join(directory, "muster-copies", COPY);
  const unfinished = `${path}.unfinished`;
  const moved = (await readdir(path)).filter((name) => name !== "about.json");
  // Simulate a power loss after `count` files were moved.
  for (let count = 0; count <= moved.length; count += 1) {
    await rename(path, unfinished);
    for (const name of moved.slice(count)) await rename(join(unfinished, name), join(directory, name));
    expect(await copies.list()).toEqual([]);
    await copies.finish();
    expect(await remainingFiles()).toEqual(OTHERS);
    expect(await copies.list()).toMatchObject([{ name: COPY }]);
  }
  // An unfinished copy without `about.json` means that no files had been moved yet.
  await mkdir(unfinished);
  await writeFile(join(directory, "3.snap"), "");
  await copies.finish();
  expect(await remainingFiles()).toContain("3.snap");
  expect(await copies.list()).toHaveLength(1);
});

test.each<[what: string, config: string, args: string[], names: string[]]>([
  ["at default paths", "", [], ["appendonlydir", "dump.rdb", "temp-7.rdb"]],
  [
    "via redis.conf",
    'dir "./db"\r\nDBFILENAME other.rdb\nappendfilename "own.aof"\n# dbfilename dump.rdb\n',
    [],
    ["other.rdb", "own.aof"],
  ],
  [
    "via included config files",
    "dir /nowhere\ninclude 'conf.d/*.conf'\nappendfilename own.aof\n",
    [],
    ["other.rdb", "own.aof"],
  ],
  ["via its arguments", "dir /nowhere\n", ["--port", "7001", "--dir", "db"], ["dump.rdb"]],
])("Redis's files are found %s", async (_, config, args, names) => {
  await writeFile(join(directory, "redis.conf"), config);
  for (const name of ["dump.rdb", "temp-7.rdb", "users.acl"]) await writeFile(join(directory, name), "");
  await mkdir(join(directory, "conf.d"));
  await writeFile(join(directory, "conf.d", "local.conf"), "dir db\ndbfilename 'other.rdb'\n");
  await mkdir(join(directory, "appendonlydir"));
  await mkdir(join(directory, "db"));
  for (const name of ["dump.rdb", "other.rdb", "own.aof"]) await writeFile(join(directory, "db", name), "");
  const locate = locatorOf({ workDir: directory, managed: false, command: null }, directory);
  const found = await redisFiles({ workDir: directory, locate }, ["redis-server", "redis.conf", ...args]);
  expect(found.directory.text).toBe(names[0] === "appendonlydir" ? directory : join(directory, "db"));
  expect(found.names.toSorted()).toEqual(names);
});
