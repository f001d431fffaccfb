import { mkdtemp, open, readdir, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import type { DiskStore } from "#agent/instances/storage/disks/disk-store-interface.ts";
import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import { DisksLostError, InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";
import { adoptDirectory, renameDisks } from "#agent/instances/storage/received-disks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

const MIB = 1024 * 1024;
const BLOCK = 64 * 1024;

/** The disk template and format under test, with functions that access a disk as a guest would. */
export interface DiskSubject extends Pick<Instance, "diskTemplate" | "diskFormat"> {
  /** Creates the volume store in the test's temporary directory. */
  readonly volumes?: (directory: string) => Promise<DiskStore>;
  readonly read: (path: string) => Promise<Buffer>;
  readonly write: (path: string, at: number, text: string) => Promise<void>;
  readonly lose: (path: string) => Promise<void>;
}

export async function writeAt(path: string, at: number, text: string): Promise<void> {
  await using file = await open(path, "r+");
  await file.write(text, at);
}

const disk = (uuid: string, size: number) => ({ uuid, name: null, size });
const pathIn = ({ disks }: InstancePaths, place = 0): string => disks[place]?.path ?? "";

/** Summarizes a disk image as its size and its runs of non-zero bytes, keyed by offset. */
function contentOf(bytes: Buffer): Record<string, number | string> {
  const found: Record<string, number | string> = { MiB: bytes.length / MIB };
  const zeros = Buffer.alloc(BLOCK);
  for (let at = 0; at < bytes.length; at += BLOCK) {
    const block = bytes.subarray(at, at + BLOCK);
    if (block.equals(zeros)) continue;
    for (const { 0: text, index } of block.toString("latin1").matchAll(/[^\0]+/g))
      found[at + index] = text.slice(0, 16);
  }
  return found;
}

/** Contract tests for every disk storage backend. */
export function diskSuite({ volumes, read, write, lose, ...form }: DiskSubject): void {
  const first = { ...form, uuid: "i-1", disks: [disk("d-1", 4)], installed: 7, made: false };
  const created = { ...first, made: true };
  const readDisk = async (place: InstancePaths, at = 0) => contentOf(await read(pathIn(place, at)));
  let root: string;
  let storage: InstanceStorage;

  beforeEach(async () => {
    root = await mkdtemp(join(tmpdir(), "muster-disks-"));
    storage = new InstanceStorage({
      local: join(root, "disks"),
      shared: null,
      volumes: await volumes?.(root),
    });
  });
  afterEach(async () => {
    for (const uuid of await storage.list()) await storage.remove(uuid, form.diskTemplate);
    await rm(root, { recursive: true });
  });

  test("growing a disk preserves its data and zero-fills the new space", async () => {
    const place = await storage.ensure(first);
    await write(pathIn(place), 4 * MIB - 4, "kept");
    await storage.ensure({ ...created, disks: [disk("d-1", 8)] });
    expect(await readDisk(place)).toEqual({ MiB: 8, [4 * MIB - 4]: "kept" });
  });

  test("adds and removes disks at runtime, and deletes all with the instance", async () => {
    await storage.ensure(first);
    const both = await storage.ensureWhileRunning({ ...created, disks: [...created.disks, disk("d-2", 8)] });
    expect(await readDisk(both, 1)).toEqual({ MiB: 8 });
    await storage.ensureWhileRunning({ ...created, disks: [disk("d-2", 8)] });
    await expect(readDisk(both, 0)).rejects.toThrow(/no such file/i);
    await storage.remove("i-1", form.diskTemplate);
    await expect(readDisk(both, 1)).rejects.toThrow(/no such file/i);
  });

  test("installation runs once and starts from empty raw files, even after a failure", async () => {
    await write(pathIn(await storage.ensure(first)), MIB, "of before");
    const reinstalled = { ...first, installed: 8 };
    const failingInstaller = (raw: InstancePaths) =>
      writeAt(pathIn(raw), 2 * MIB, "half").then(() => Promise.reject(new Error("broken")));
    await expect(storage.ensure(reinstalled, failingInstaller)).rejects.toThrow("broken");
    await storage.ensure(reinstalled, (raw) => writeAt(pathIn(raw), 3, "system"));
    await write(pathIn(storage.pathsOf(reinstalled)), 512, "guest");
    expect(await readDisk(await storage.ensure({ ...reinstalled, made: true }, failingInstaller))).toEqual({
      MiB: 4,
      3: "system",
      512: "guest",
    });
  });

  test("a reinstall keeps all disks but the first, also through a failed attempt", async () => {
    const two = { ...first, disks: [...first.disks, disk("d-2", 4)] };
    const place = await storage.ensure(two);
    await write(pathIn(place), 0, "old system");
    await write(pathIn(place, 1), 0, "orders");
    const again = { ...two, installed: 8 };
    await expect(storage.ensure(again, () => Promise.reject(new Error("broken")))).rejects.toThrow("broken");
    await storage.ensure(again, (raw) => writeAt(pathIn(raw), 0, "new"));
    expect([await readDisk(place), await readDisk(place, 1)]).toEqual([
      { MiB: 4, 0: "new" },
      { MiB: 4, 0: "orders" },
    ]);
  });

  test("an installer that requests the data disks receives their content", async () => {
    const two = { ...first, disks: [...first.disks, disk("d-2", 4)] };
    await write(pathIn(await storage.ensure(two), 1), 0, "orders");
    const place = await storage.ensure({ ...two, installed: 8 }, async (raw, exposeDataDisks) => {
      await exposeDataDisks(new AbortController().signal);
      await writeAt(pathIn(raw, 1), 512, "added");
    });
    expect(await readDisk(place, 1)).toEqual({ MiB: 4, 0: "orders", 512: "added" });
  });

  test("recreates a lost disk only on request", async () => {
    const place = await storage.ensure(first);
    await lose(pathIn(place));
    await expect(storage.ensure(created)).rejects.toThrow(DisksLostError);
    expect(await storage.recreateLost(created, null)).toEqual(["d-1"]);
    expect(await readDisk(await storage.ensure(created))).toEqual({ MiB: 4 });
  });

  test("transfers a disk as raw bytes, replacing the target and ignoring a forged qcow2 header", async () => {
    // A guest can start its disk with a qcow2 header that names a backing file on the host.
    const [head, secret] = ["QFI\u00FB\0\0\0\u0003\0\0\0\0\0\0\u0002", join(root, "secret")];
    const forged = {
      MiB: 4,
      0: "QFI\u00FB",
      7: "\u0003",
      14: "\u0002",
      512: secret.slice(0, 16),
      [4 * MIB - 3]: "end",
    };
    const bytes = Buffer.alloc(4 * MIB);
    for (const [at, text] of [
      [0, head],
      [512, secret],
      [4 * MIB - 3, "end"],
    ] as const)
      bytes.write(text, at, "latin1");
    await storage.ensure(first, (raw) => writeFile(pathIn(raw), bytes));
    const copy = { ...first, uuid: "i-2", disks: [disk("d-2", 8)] };
    await write(pathIn(await storage.ensure(copy)), MIB, "of before");

    const into = join(root, "arrived");
    const { content, isComplete } = await storage.pack(created, new AbortController().signal);
    await using archive = await ArchiveExtractor.into(into, { diskMax: 4, keepsLinks: false });
    for await (const chunk of content) await archive.write(chunk as Buffer);
    await archive.finish();
    expect(await isComplete).toBe(true);
    expect(contentOf(await readFile(join(into, "disk-d-1")))).toEqual(forged);
    expect((await readdir(storage.directoryOf(created))).join()).not.toContain("scratch");

    await renameDisks(into, copy.disks, ["d-1"]);
    await adoptDirectory(into, storage.directoryOf(copy), copy);
    expect(await readDisk(await storage.ensure({ ...copy, made: true }))).toEqual({ ...forged, MiB: 8 });
  });

  test("a symlink in the disk directory does not expose a host file", async () => {
    const place = await storage.ensure(first);
    const link = join(storage.directoryOf(created), "disk-d-1");
    await writeFile(join(root, "secret"), "secret");
    await rm(link, { force: true });
    await symlink(join(root, "secret"), link);
    // With raw files the symlink has replaced the disk itself, so an error is expected.
    const got = await storage.ensure(created).then(() => readDisk(place), String);
    expect(got).toEqual(pathIn(place) === link ? expect.stringContaining("not a regular file") : { MiB: 4 });
  });
}
