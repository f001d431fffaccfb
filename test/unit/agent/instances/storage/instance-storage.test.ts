import { mkdir, mkdtemp, readdir, readFile, rm, stat, symlink, utimes, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { isRetiredKept } from "#shared/instances/disk-space-reserve.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

let root: string;
let storage: InstanceStorage;
const disk = { uuid: "d-1", name: null, size: 1 };
const instance = {
  uuid: "i-1",
  diskTemplate: "file",
  disks: [disk],
  installed: 7,
  made: false,
} as const;
const path = (...names: readonly string[]) => join(root, "disks", "i-1", ...names);

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-storage-"));
  storage = new InstanceStorage({ local: join(root, "disks"), shared: null });
  await writeFile(join(root, "precious"), "precious");
  await mkdir(path(), { recursive: true });
  await writeFile(path("installed"), "7\n");
});
afterEach(() => rm(root, { recursive: true }));

test("creates a disk with the requested size", async () => {
  await storage.ensure({ ...instance, disks: [disk] });
  expect((await stat(path("disk-d-1"))).size).toBe(1024 * 1024);
});

test("the disks are described as they were until the removal of one has its final backup", async () => {
  const volumes = ["/a", "/b"].map((mount) => ({ ...disk, uuid: `v-${mount.at(1)}`, mount }));
  const before = { ...instance, system: "shop+1", disks: volumes } as unknown as Instance;
  const formerOf = (changes: Partial<Instance>, isRunning = false) =>
    storage.beforeRemoval({ ...before, ...changes }, { isRunning });
  await storage.ensure(before);
  expect(await formerOf({ installed: 8, disks: [...volumes, disk] })).toBeNull();
  const pruned: Partial<Instance> = { system: "shop+2", disks: [], diskTemplate: "diskless" };
  expect([await formerOf(pruned), await formerOf({ deleting: true })]).toMatchObject([before, before]);
  await storage.markBackedUp(before);
  expect(await formerOf(pruned)).toBeNull();
  await storage.ensure(before);
  expect(await formerOf(pruned)).toEqual(before);
});

test("a reinstall removes the first disk, also under a marker of 0.6.0, but not while it runs", async () => {
  await storage.ensure({ ...instance, disks: [disk] });
  await writeFile(path("installed"), "7\nd-1\n");
  const reinstalled = { ...instance, installed: 8 } as unknown as Instance;
  expect(await storage.beforeRemoval(reinstalled, { isRunning: true })).toBeNull();
  expect(await storage.beforeRemoval(reinstalled, { isRunning: false })).toMatchObject({ disks: [disk] });
  await rm(path("disk-d-1"));
  expect(await storage.beforeRemoval(reinstalled, { isRunning: false })).toBeNull();
});

test("rejects a symlink in place of a disk or home directory", async () => {
  await symlink(join(root, "precious"), path("disk-d-1"));
  await expect(storage.ensure({ ...instance, disks: [disk] })).rejects.toThrow("not a regular file");
  expect(await readFile(join(root, "precious"), "utf8")).toBe("precious");
  await rm(path("home"), { recursive: true });
  await symlink(root, path("home"));
  await expect(storage.ensure({ ...instance, disks: [disk] })).rejects.toThrow(
    "must be a directory, not a symbolic link",
  );
});

test.each(["../outside", "..", "a/b", ""])("rejects the instance or disk ID %j", async (uuid) => {
  await expect(storage.ensure({ ...instance, disks: [], uuid })).rejects.toThrow("malformed");
  await expect(storage.ensure({ ...instance, disks: [{ ...disk, uuid }] })).rejects.toThrow("malformed");
  await expect(storage.discardArriving(uuid)).rejects.toThrow("malformed");
});

const retired = (...names: readonly string[]) => join(root, "disks", "muster-retired", ...names);

test("retains the previous image after a reinstall, even if an attempt fails", async (context) => {
  context.skip(
    !isRetiredKept(await readDiskSpace(root), { ageMs: 0, neededBytes: 2 ** 30 }),
    "the disk is too full to keep anything",
  );
  await storage.ensure({ ...instance, disks: [disk] });
  await writeFile(path("disk-d-1"), "old system");
  await writeFile(path("home", "notes"), "notes");
  const again = { ...instance, disks: [disk], installed: 8 };
  await expect(storage.ensure(again, () => Promise.reject(new Error("broken")))).rejects.toThrow("broken");
  await storage.ensure(again);
  await storage.prune();
  expect(await readdir(path("home"))).toEqual([]);
  expect(await readFile(retired("i-1.7", "disk-d-1"), "utf8")).toBe("old system");
  expect(await readFile(retired("i-1.7", "home", "notes"), "utf8")).toBe("notes");
  expect(await storage.list()).toEqual(["i-1"]);
});

test("retains a removed disk, and leaves the others in place", async () => {
  const [logs, data] = [
    { ...disk, uuid: "logs" },
    { ...disk, uuid: "data" },
  ];
  await storage.ensure({ ...instance, disks: [disk, logs, data] });
  await writeFile(path("disk-logs"), "logs");
  await storage.ensure({ ...instance, disks: [disk, data] });
  expect(await readdir(path())).toEqual(["disk-d-1", "disk-data", "home", "installed"]);
  expect(await readFile(retired("i-1.7", "disk-logs"), "utf8")).toBe("logs");
});

test("prunes expired retired files and keeps unrelated files", async () => {
  await storage.ensure({ ...instance, disks: [disk] });
  await storage.retire({ ...instance, disks: [disk] });
  await storage.remove("i-1", "file");
  expect(await readdir(retired("i-1.7"))).toEqual(["disk-d-1", "home", "installed"]);
  await mkdir(retired("rescued"));
  for (const name of ["i-1.7", "rescued"]) await utimes(retired(name), 0, 0);
  await storage.prune();
  expect(await readdir(retired())).toEqual(["rescued"]);
});

test("lists a dropped disk separately from the files of its deleted instance", async () => {
  const named = { ...instance, disks: [disk], name: "ledger", kind: "process" as const };
  await storage.ensure({ ...named, disks: [disk, { ...disk, uuid: "logs" }] });
  await storage.ensure(named);
  await storage.retire(named);
  await writeFile(retired("i-1.7", "retained-damaged.json"), "{");
  expect(await storage.listRetained()).toMatchObject([
    { id: "i-1.7", instance: "ledger", disks: [{ uuid: "d-1", position: 0, size: 1 }], hasHome: true },
    { id: "logs", instance: "ledger", disks: [{ uuid: "logs", size: 1 }], hasHome: false },
  ]);
});

test("does not prune retired files while they are being restored", async () => {
  const inUse = new Set(["i-1.7"]);
  storage = new InstanceStorage({ local: storage.local, shared: null, entriesInUse: () => inUse });
  await storage.retire({ ...instance, disks: [] });
  await utimes(retired("i-1.7"), 0, 0);
  await storage.prune();
  expect(await readdir(retired())).toEqual(["i-1.7"]);
  inUse.clear();
  await storage.prune();
  expect(await readdir(retired())).toEqual([]);
});

test("an incomplete copy of retained files replaces nothing", async () => {
  const stored = { ...instance, disks: [disk] };
  await storage.ensure(stored);
  const parts = { disks: [{ from: "missing", to: disk.uuid }], replacesHome: false };
  await expect(storage.replaceFiles(stored, root, parts)).rejects.toThrow("ENOENT");
  expect(await readdir(path())).toContain("disk-d-1");
});

test.each([
  [{ hours: 23, free: 200, needed: 50 }, true],
  [{ hours: 25, free: 200, needed: 0 }, false],
  [{ hours: 1, free: 90, needed: 0 }, false],
  [{ hours: 1, free: 200, needed: 150 }, false],
])("on a disk of 1000 GiB, retired files with %j are kept: %s", ({ hours, free, needed }, isKept) => {
  const space = { totalBytes: 1000 * 2 ** 30, freeBytes: free * 2 ** 30 };
  expect(isRetiredKept(space, { ageMs: hours * 3_600_000, neededBytes: needed * 2 ** 30 })).toBe(isKept);
});

test("a reinstall keeps a volume, even if it is the first disk", async () => {
  const withVolume = { ...instance, disks: [{ ...disk, mount: "/data" }] };
  await storage.ensure(withVolume);
  await writeFile(path("disk-d-1"), "rows", { flag: "r+" });
  await storage.ensure({ ...withVolume, installed: 8 }, () => Promise.resolve());
  expect(await readFile(path("disk-d-1"), "utf8")).toMatch(/^rows/);
});
