import { readlinkSync } from "node:fs";
import { mkdtemp, open, readdir, readFile, rm, stat, writeFile, type FileHandle } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";

let directory: string;
let path: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-files-"));
  path = join(directory, "key");
});
afterEach(async () => {
  vi.restoreAllMocks();
  await rm(directory, { recursive: true });
});

test("replaces an existing file and a stale temporary file, with owner-only permissions", async () => {
  await writeFile(path, "a longer text than the new one", { mode: 0o644 });
  await writeFile(`${path}.new`, "what a crash left behind", { mode: 0o644 });
  await writeFileAtomic(path, "new", 0o600);
  expect(await readFile(path, "utf8")).toBe("new");
  expect((await stat(path)).mode & 0o777).toBe(0o600);
  expect(await readdir(directory)).toEqual(["key"]);
});

test("syncs the file before the rename and the directory after it", async () => {
  await using any = await open(directory);
  const prototype = Object.getPrototypeOf(any) as FileHandle;
  const synced: string[] = [];
  vi.spyOn(prototype, "sync").mockImplementation(async function (this: FileHandle) {
    synced.push(`${readlinkSync(`/proc/self/fd/${this.fd}`)} of ${(await readdir(directory)).join(" ")}`);
  });
  await writeFileAtomic(path, "new", 0o600);
  expect(synced).toEqual([`${path}.new of key.new`, `${directory} of key`]);
});
