import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync } from "node:fs";
import {
  chmod,
  open,
  mkdir,
  mkdtemp,
  readdir,
  readFile,
  rename,
  rm,
  symlink,
  writeFile,
} from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { chooseStagingDirectory } from "#agent/databases/backups/dump-staging.ts";
import { locatorOf } from "#agent/databases/engines/untrusted-paths.ts";
import { redisFiles } from "#agent/databases/engines/redis/data-files.ts";
import { inlineIncludes } from "#agent/databases/engines/redis/config-includes.ts";
import { repairAppendOnlyFile } from "#agent/databases/engines/redis/aof-repair.ts";
import { AdminConsole } from "#agent/databases/engines/tarantool/admin-console.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { tarantoolFiles } from "#agent/databases/engines/tarantool/data-files.ts";
import { writeLeaseFile } from "#agent/databases/engines/lease-file.ts";
import { repairWal } from "#agent/databases/engines/tarantool/wal-repair.ts";
import { RetainedCopies } from "#agent/databases/data/retained-copies.ts";
import { StagedBackup } from "#agent/databases/data/restore-staging.ts";
import { UnsafePath, WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { readHistory } from "#agent/instances/replication/writer-history.ts";
import { rotateOutput, readOutputTail } from "#agent/host/supervision/output-log.ts";
import { readOwnPidFile } from "#agent/host/supervision/pid-file.ts";

/** File content that resembles both a torn WAL and a torn AOF, so either repair would truncate it. */
const SECRET = "secret\n\n\0\0\0";
const NAMES = ["a.1.incr.aof", "about.json"];
let [dataDir, workDir, store] = ["", "", ""];

beforeEach(async () => {
  dataDir = await mkdtemp(join(tmpdir(), "untrusted-"));
  [workDir, store] = [join(dataDir, "databases/shop"), join(dataDir, "store")];
  for (const path of [workDir, store]) await mkdir(path, { recursive: true });
  for (const name of NAMES) await writeFile(join(store, name), SECRET);
  await writeFile(join(workDir, "1.snap"), "data");
});
afterEach(() => rm(dataDir, { recursive: true }));

const data = () => tarantoolFiles(workDir);
const below = (name: string) => new WorkloadPath(workDir).below(name);
const repair = () => repairAppendOnlyFile(workDir, { name: "a", directory: "aof" });
const linked = (name: string) =>
  below(name)
    .linkTo(join(dataDir, "link"))
    .then(() => readFile(join(dataDir, "link"), "utf8"));

describe.each([
  ["a link to a file", (path: string) => symlink(join(store, "about.json"), path)],
  ["a link to a directory", (path: string) => symlink(store, path)],
  ["a pipe", async (path: string) => void execFileSync("mkfifo", [path])],
])("%s", (_, plant) => {
  test.each<[string, string, () => Promise<unknown>]>([
    ["output.log", "rotation", () => rotateOutput(workDir, 1)],
    ["output.log", "a read", () => readOutputTail(workDir)],
    ["muster.pid", "a read", () => readOwnPidFile(workDir)],
    ["muster.lease", "a write", () => writeLeaseFile(workDir, { term: 1, untilMs: 1 })],
    ["1.xlog", "a repair", () => repairWal(workDir)],
    ["aof", "a repair", repair],
    ["aof/a.1.incr.aof", "a repair", repair],
    [
      "muster-copies",
      "a move",
      () => new RetainedCopies({ data }).setAside({ at: 0, reason: "", engine: "", uuid: "" }),
    ],
    ["muster-copies", "a removal", () => new RetainedCopies({ data }).remove("about.json")],
    ["muster-restore", "a removal", () => new StagedBackup({ data }).remove()],
    ["history.json", "a read", () => readHistory(workDir, "uuid")],
    ["512/0", "a removal", () => below("512").remove()],
    ["512", "a backup", () => linked("512")],
    ["512", "a backup below it", () => linked("512/about.json")],
  ])("named %s cannot redirect or block %s", async (name, _what, work) => {
    await mkdir(dirname(join(workDir, name)), { recursive: true });
    await plant(join(workDir, name));
    expect(await work().then(String, String)).not.toContain("secret");
    expect(await readdir(store)).toEqual(NAMES);
    for (const one of NAMES) expect(await readFile(join(store, one), "utf8")).toBe(SECRET);
  });
});

test("a link named admin.sock does not lead to another console", async () => {
  await using server = createServer((socket) => socket.destroy()).listen(join(store, "admin.sock"));
  await once(server, "listening");
  await symlink(join(store, "admin.sock"), join(workDir, "admin.sock"));
  await expect(
    new AdminConsole(new SystemClock(), join(workDir, "admin.sock")).run("", ["", {}], 5000),
  ).rejects.toThrow("is not a socket");
});

test("the console responds while Node's thread pool is blocked, also through the operator's symlink", async () => {
  const reply = `greeting\n\n---\n- ${btoa("true")}\n...\n`;
  await using server = createServer((socket) => socket.once("data", () => socket.end(reply)));
  await once(server.listen(join(workDir, "real.sock")), "listening");
  await symlink("real.sock", join(workDir, "admin.sock"));
  const locate = locatorOf({ workDir, managed: true, command: null }, dataDir);
  const console = new AdminConsole(new SystemClock(), join(workDir, "admin.sock"), locate);
  await console.run("", ["", {}], 5000);

  const pipe = join(dataDir, "pipe");
  execFileSync("mkfifo", [pipe]);
  const blocked = Array.from({ length: 128 }, () => open(pipe));
  try {
    const timeout = once(AbortSignal.timeout(5000), "abort");
    expect(await Promise.race([console.run("", ["", {}], 5000), timeout])).toBe(true);
  } finally {
    const writer = openSync(pipe, "r+");
    for (const file of await Promise.all(blocked)) await file.close();
    closeSync(writer);
  }
});

test.each([
  [true, "770", "databases/shop"],
  [false, "755", "databases/shop"],
  [false, "1770", "databases/shop"],
  [false, "770", "store"],
])("with managed %s and a work_dir of mode %s, a backup is staged in %s", async (managed, mode, root) => {
  await chmod(workDir, mode);
  const locate = locatorOf({ workDir, managed, command: null }, dataDir);
  const stage = await chooseStagingDirectory({ managed, workDir, agentDir: store, locate }, 0);
  expect(dirname(stage.text)).toBe(join(dataDir, root));
});

describe("a path supplied by a database", () => {
  const own = (path: string) => locatorOf({ workDir, managed: true, command: null }, dataDir)(path);
  const declared = (path: string) =>
    locatorOf({ workDir, managed: true, command: ["redis-server"] }, dataDir, [`${dataDir}/other`])(path);

  test("never leads to the agent's files or to another database", async () => {
    for (const path of [`${workDir}2`, `${dataDir}/other`]) await mkdir(path);
    await symlink(store, join(workDir, "link"));
    for (const path of [store, "../../store/about.json", "link/about.json", "../../other", `${workDir}2`])
      for (const locate of [own, declared]) await expect(locate(path), path).rejects.toThrow(UnsafePath);
    expect(() => below("a/../../b")).toThrow(UnsafePath);
  });

  test("may leave its directory only with an operator-defined command", async () => {
    const path = join(dataDir, "redis.conf");
    await writeFile(path, "hz 20");
    expect(await (await declared(path)).readText()).toBe("hz 20");
    await expect(own(path)).rejects.toThrow(UnsafePath);
  });

  test("may be an external include with the default command, but never an agent file", async () => {
    const locate = locatorOf({ workDir, managed: true, command: null }, dataDir);
    const filesWith = async (included: string) => {
      await writeFile(join(workDir, "redis.conf"), `include ${included}\n`);
      return redisFiles({ workDir, locate }, ["redis-server", "redis.conf"], true);
    };
    await writeFile(join(dataDir, "extra.conf"), "dbfilename 1.snap");
    expect((await filesWith(join(dataDir, "extra.conf"))).names).toEqual(["1.snap"]);
    await expect(filesWith(join(store, "about.json"))).rejects.toThrow(UnsafePath);
  });

  test("cannot be swapped for a link after the check", async () => {
    await mkdir(join(workDir, "512"));
    const checked = await own("512");
    await rename(checked.text, join(workDir, "513"));
    await symlink(store, checked.text);
    await expect(checked.below("about.json").readText()).rejects.toThrow("ENOTDIR");
  });

  test("is checked before it is included in a configuration", async () => {
    await writeFile(join(workDir, "redis.conf"), `include ${store}/*\n`);
    const including = inlineIncludes(
      "redis.conf",
      { workDir, locate: declared },
      { isWritten: true, isAlone: false },
    );
    await expect(including).rejects.toThrow(UnsafePath);
  });
});
