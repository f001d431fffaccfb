import { execFile, execFileSync, spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, rmdirSync } from "node:fs";
import { chmod, mkdir, mkdtemp, readdir, rm, stat, symlink, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import { inspectDirectory, probeDirectory } from "#agent/cluster/bootstrap/preflight/check-directory.ts";
import { isKind } from "#shared/errors/app-error.ts";
import type { ErrorFacts } from "#shared/errors/kinds.ts";
import { df } from "#test/support/disk-space.ts";
import { syncsDuring } from "#test/support/fsync-recorder.ts";

const run = promisify(execFile);
const root = process.getuid?.() === 0;
const UNPRIVILEGED_ID = 65_534;
const noMounts = mountSkipReason();
const hasLoops = existsSync("/dev/loop-control");
/** Drop privileges only after the imports: a checkout owned by root may be unreadable to other users. */
const DROP_PRIVILEGES = `process.setgroups([]); process.setgid(${UNPRIVILEGED_ID}); process.setuid(${UNPRIVILEGED_ID});`;
let dir: string;

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-folder-"));
});
afterEach(() => rm(dir, { recursive: true, force: true }));

const CHECKS = [
  ["probeDirectory", probeDirectory],
  ["inspectDirectory", inspectDirectory],
] as const;
const MAY_CREATE = { mayCreate: true };

async function pathErrorOf(
  check: typeof probeDirectory,
  path: string,
  options = MAY_CREATE,
): Promise<ErrorFacts["path_error"]> {
  const error: unknown = await check(path, options).catch((thrown: unknown) => thrown);
  if (!isKind(error, "path_error")) throw new Error(`no path_error: ${String(error)}`);
  expect(error.message).toContain("choose another path");
  return error.facts;
}

describe.each(CHECKS)("%s", (_name, check) => {
  test("accepts an existing or creatable directory and returns the file system size", async () => {
    const { totalBytes } = await check(dir, MAY_CREATE);
    expect(totalBytes).toBe(df(dir).size);
    expect(await check(join(dir, "a/b/c"), MAY_CREATE)).toEqual({ totalBytes });
  });

  test("rejects a missing directory if creation is not allowed", async () => {
    const path = join(dir, "disk");
    const elsewhere = { mayCreate: false };
    expect(await pathErrorOf(check, path, elsewhere)).toMatchObject({ path, errno: "ENOENT" });
    expect(await readdir(dir)).toEqual([]);
    await mkdir(path);
    expect((await check(path, elsewhere)).totalBytes).toBe(df(dir).size);
  });

  test("leaves no files in the directory", async () => {
    await writeFile(join(dir, "kept"), "data");
    await check(dir, MAY_CREATE);
    expect(await readdir(dir)).toEqual(["kept"]);
  });

  test("rejects a file at the path or at a parent", async () => {
    const path = join(dir, "file");
    await writeFile(path, "");
    expect(await pathErrorOf(check, path)).toMatchObject({
      path,
      errno: check === probeDirectory ? "EEXIST" : "ENOTDIR",
    });
    const below = join(path, "below");
    expect(await pathErrorOf(check, below)).toMatchObject({ path: below, errno: "ENOTDIR" });
  });

  test("rejects a dangling symlink", async () => {
    const path = join(dir, "link");
    await symlink(join(dir, "gone"), path);
    expect(await pathErrorOf(check, path)).toMatchObject({ path, errno: "ENOENT" });
  });

  test("rejects a name that is too long", async () => {
    const path = join(dir, "a".repeat(256));
    expect(await pathErrorOf(check, path)).toMatchObject({ path, errno: "ENAMETOOLONG" });
  });

  test("rejects a path in /proc", async () => {
    const { path, errno, cause } = await pathErrorOf(check, "/proc/muster");
    expect(path).toBe("/proc/muster");
    // Inspecting checks the permissions of /proc first, which only root passes.
    expect(errno).toBe(check === inspectDirectory && !root ? "EACCES" : "ENOENT");
    expect(cause).not.toContain("mkdir");
  });

  describe.skipIf(noMounts !== null)(`rejects a mounted file system${noMounts ?? ""}`, () => {
    let at: string;
    beforeEach(async () => {
      at = join(dir, "mount");
      await mkdir(at);
    });
    afterEach(() => run("umount", [at]));

    test("that is read-only", async () => {
      await run("mount", ["-t", "tmpfs", "-o", "ro,size=64m", "tmpfs", at]);
      expect(await pathErrorOf(check, at)).toMatchObject({ path: at, errno: "EROFS" });
      expect(await pathErrorOf(check, join(at, "a/b"))).toMatchObject({ errno: "EROFS" });
    });

    test("that has too little free space", async () => {
      await run("mount", ["-t", "tmpfs", "-o", "size=1m", "tmpfs", at]);
      const { errno, cause } = await pathErrorOf(check, at);
      expect(errno).toBe("ENOSPC");
      expect(cause).toContain("the file system has 1048576 bytes free, but at least 16777216 are needed");
    });

    test.skipIf(!hasLoops)(
      `whose free space is reserved for root${hasLoops ? "" : " (needs loop devices)"}`,
      async () => {
        const image = join(dir, "image");
        await writeFile(image, "");
        await truncate(image, 32 * 1024 * 1024);
        await run("mkfs.ext4", ["-q", "-F", "-m", "50", image]);
        await run("mount", ["-o", "loop", image, at]);
        const { errno, cause } = await pathErrorOf(check, at);
        expect(errno).toBe("ENOSPC");
        expect(cause).toContain(`the file system has ${df(at).available} bytes free`);
      },
    );

    test("that is out of inodes", async () => {
      await run("mount", ["-t", "tmpfs", "-o", "size=64m,nr_inodes=3", "tmpfs", at]);
      await writeFile(join(at, "1"), "");
      await writeFile(join(at, "2"), "");
      expect(await pathErrorOf(check, at)).toMatchObject({ errno: "ENOSPC" });
    });
  });
});

describe("a directory without write permission", () => {
  // Root bypasses permissions, so the check runs in an unprivileged child process.
  test.each(CHECKS)("%s fails with EACCES", async (name) => {
    const path = join(dir, "theirs");
    await mkdir(path);
    await chmod(path, root ? 0o700 : 0o500);
    await chmod(dir, 0o755);
    const code = `
      const { ${name}: check } = await import("#agent/cluster/bootstrap/preflight/check-directory.ts");
      ${root ? DROP_PRIVILEGES : ""}
      for (const path of process.argv.slice(1)) {
        await check(path, { mayCreate: true }).then(() => console.log("fine"), ({ facts }) => console.log(facts.errno));
      }`;
    const args = ["--input-type=module", "-e", code, path, join(path, "below"), dir];
    const { stdout } = await run(process.execPath, args, { cwd: process.cwd() });
    expect(stdout.split("\n").slice(0, root ? 3 : 2)).toEqual(
      root ? ["EACCES", "EACCES", "EACCES"] : ["EACCES", "EACCES"],
    );
  });
});

test("probing fsyncs a test file; inspecting does not", async () => {
  const [probe, ...more] = await syncsDuring(() => probeDirectory(dir, MAY_CREATE));
  expect(more).toEqual([]);
  expect(dirname(probe?.path ?? "")).toBe(dir);
  expect(probe?.holds).toBeGreaterThan(0);
  expect(await syncsDuring(() => inspectDirectory(dir, MAY_CREATE))).toEqual([]);
});

test("inspecting creates no directories", async () => {
  await inspectDirectory(join(dir, "a/b/c"), MAY_CREATE);
  expect(await readdir(dir)).toEqual([]);
});

test("creates directories with mode 0750", async () => {
  await probeDirectory(join(dir, "a/b"), MAY_CREATE);
  expect((await stat(join(dir, "a/b"))).mode & 0o777).toBe(0o750);
});

/** Returns the reason this process cannot mount file systems, as a test title suffix, or null if it can. */
function mountSkipReason(): string | null {
  if (!root) return " (needs root, to mount them)";
  const at = mkdtempSync(join(tmpdir(), "muster-mount-"));
  const { status } = spawnSync("mount", ["-t", "tmpfs", "tmpfs", at]);
  if (status === 0) execFileSync("umount", [at]);
  rmdirSync(at);
  return status === 0 ? null : " (this system does not let root mount them)";
}
