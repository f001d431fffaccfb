import { mkdir, mkdtemp, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir, userInfo } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { findOwnershipProblem } from "#agent/lib/files/ownership-check.ts";

let dir: string;
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "muster-folders-"));
});
afterEach(() => rm(dir, { recursive: true, force: true }));

test("creates directories with the requested mode despite the umask, and keeps existing modes", async () => {
  const before = process.umask(0o077);
  try {
    await mkdir(join(dir, "old"), 0o700);
    await makeDirectory(join(dir, "old", "a", "b"), 0o750);
  } finally {
    process.umask(before);
  }
  const modeOf = async (path: string): Promise<number> => (await stat(join(dir, path))).mode & 0o777;
  expect([await modeOf("old"), await modeOf("old/a"), await modeOf("old/a/b")]).toEqual([
    0o700, 0o750, 0o750,
  ]);
});

test("reports another user's file in the data directory with its owner", async () => {
  await mkdir(join(dir, "store"));
  await writeFile(join(dir, "store", "LOCK"), "");
  const paths = ["", "missing", "store", "store/LOCK"].map((name) => join(dir, name));
  expect(await findOwnershipProblem(paths)).toBeNull();
  const other = { uid: userInfo().uid + 1, canAccess: async (path: string) => !path.endsWith("LOCK") };
  expect(await findOwnershipProblem(paths, other)).toBe(
    `${dir}/store/LOCK belongs to ${userInfo().username}`,
  );
});
