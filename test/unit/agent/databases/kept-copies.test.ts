import { mkdir, mkdtemp, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { locatorOf } from "#agent/databases/engines/locate.ts";
import { redisFiles } from "#agent/databases/engines/redis/data-files.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { KeptCopies } from "#agent/databases/kept-copies.ts";

const ABOUT = { at: Date.UTC(2026, 11, 21, 5), reason: "it differs", engine: "tarantool", uuid: "b" };
const COPY = "2026-12-21T050000.000Z";

let folder: string;
let copies: KeptCopies;

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "muster-copies-"));
  for (const name of ["1.snap", "1.xlog", "2.vylog", "init.lua", "muster.pid", "output.log"])
    await writeFile(join(folder, name), name);
  await mkdir(join(folder, "512", "0"), { recursive: true });
  await writeFile(join(folder, "512", "0", "1.run"), "vinyl");
  copies = new KeptCopies({ data: () => tarantoolFiles(folder) });
});
afterEach(() => rm(folder, { recursive: true }));

const left = async () => (await readdir(folder)).toSorted();
const OTHERS = ["init.lua", "muster-copies", "muster.pid", "output.log"];

test("all data files are moved aside, and nothing else", async () => {
  await copies.setAside(ABOUT);
  expect(await left()).toEqual(OTHERS);
  const path = join(folder, "muster-copies", COPY);
  expect(await copies.list()).toEqual([
    { name: COPY, path, atMs: ABOUT.at, bytes: 24, reason: "it differs" },
  ]);
  expect((await readdir(path)).toSorted()).toEqual(["1.snap", "1.xlog", "2.vylog", "512", "about.json"]);
  expect(await readFile(join(path, "512", "0", "1.run"), "utf8")).toBe("vinyl");
  await copies.remove(COPY);
  expect(await copies.list()).toEqual([]);
});

test("creates no copy without data files", async () => {
  await copies.setAside(ABOUT);
  await expect(copies.setAside({ ...ABOUT, at: ABOUT.at + 1 })).rejects.toThrow("no data files");
  expect(await copies.list()).toHaveLength(1);
});

test("completes an interrupted move, or ignores it if it had not started", async () => {
  await copies.setAside(ABOUT);
  const path = join(folder, "muster-copies", COPY);
  const unfinished = `${path}.unfinished`;
  const moved = (await readdir(path)).filter((name) => name !== "about.json");
  // Simulate a power loss after `count` files were moved.
  for (let count = 0; count <= moved.length; count += 1) {
    await rename(path, unfinished);
    for (const name of moved.slice(count)) await rename(join(unfinished, name), join(folder, name));
    expect(await copies.list()).toEqual([]);
    await copies.finish();
    expect(await left()).toEqual(OTHERS);
    expect(await copies.list()).toMatchObject([{ name: COPY }]);
  }
  // An unfinished copy without `about.json` means that no files had been moved yet.
  await mkdir(unfinished);
  await writeFile(join(folder, "3.snap"), "");
  await copies.finish();
  expect(await left()).toContain("3.snap");
  expect(await copies.list()).toHaveLength(1);
});

test.each<[what: string, config: string, args: string[], names: string[]]>([
  ["as it is by default", "", [], ["appendonlydir", "dump.rdb", "temp-7.rdb"]],
  [
    "as its file says",
    'dir "./db"\r\nDBFILENAME other.rdb\nappendfilename "own.aof"\n# dbfilename dump.rdb\n',
    [],
    ["other.rdb", "own.aof"],
  ],
  [
    "as the files say that its file includes",
    "dir /nowhere\ninclude 'conf.d/*.conf'\nappendfilename own.aof\n",
    [],
    ["other.rdb", "own.aof"],
  ],
  ["as its program is told", "dir /nowhere\n", ["--port", "7001", "--dir", "db"], ["dump.rdb"]],
])("Redis's files are found %s", async (_, config, args, names) => {
  await writeFile(join(folder, "redis.conf"), config);
  for (const name of ["dump.rdb", "temp-7.rdb", "users.acl"]) await writeFile(join(folder, name), "");
  await mkdir(join(folder, "conf.d"));
  await writeFile(join(folder, "conf.d", "local.conf"), "dir db\ndbfilename 'other.rdb'\n");
  await mkdir(join(folder, "appendonlydir"));
  await mkdir(join(folder, "db"));
  for (const name of ["dump.rdb", "other.rdb", "own.aof"]) await writeFile(join(folder, "db", name), "");
  const locate = locatorOf({ workDir: folder, managed: false, command: null }, folder);
  const found = await redisFiles({ workDir: folder, locate }, ["redis-server", "redis.conf", ...args]);
  expect(found.folder.text).toBe(names[0] === "appendonlydir" ? folder : join(folder, "db"));
  expect(found.names.toSorted()).toEqual(names);
});
