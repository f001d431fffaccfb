import { mkdtemp, open, readdir, readFile, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import type { DiskStore } from "#agent/instances/disks/store.ts";
import type { Place } from "#agent/instances/drivers/driver.ts";
import { adopt, DisksLost, renameDisks, Storage } from "#agent/instances/storage.ts";
import { Unpacking } from "#agent/instances/unpacking.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

const MIB = 1024 * 1024;
const BLOCK = 64 * 1024;

/** The disk template and format under test, with functions that access a disk as a guest would. */
export interface DiskSubject extends Pick<Instance, "diskTemplate" | "diskFormat"> {
  /** Creates the volume store in the test's temporary directory. */
  readonly volumes?: (folder: string) => Promise<DiskStore>;
  readonly read: (path: string) => Promise<Buffer>;
  readonly write: (path: string, at: number, text: string) => Promise<void>;
  readonly lose: (path: string) => Promise<void>;
}

export async function writeAt(path: string, at: number, text: string): Promise<void> {
  await using file = await open(path, "r+");
  await file.write(text, at);
}

const disk = (uuid: string, size: number) => ({ uuid, name: null, size });
const pathIn = ({ disks }: Place, place = 0): string => disks[place]?.path ?? "";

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
  const made = { ...first, made: true };
  const seen = async (place: Place, at = 0) => contentOf(await read(pathIn(place, at)));
  let root: string;
  let storage: Storage;

  beforeEach(async () => {
    root = await mkdtemp(join(tmpdir(), "muster-disks-"));
    storage = new Storage({ local: join(root, "disks"), shared: null, volumes: await volumes?.(root) });
  });
  afterEach(async () => {
    for (const uuid of await storage.known()) await storage.remove(uuid, form.diskTemplate);
    await rm(root, { recursive: true });
  });

  test("growing a disk preserves its data and zero-fills the new space", async () => {
    const place = await storage.make(first);
    await write(pathIn(place), 4 * MIB - 4, "kept");
    await storage.make({ ...made, disks: [disk("d-1", 8)] });
    expect(await seen(place)).toEqual({ MiB: 8, [4 * MIB - 4]: "kept" });
  });

  test("adds and removes disks at runtime, and deletes all with the instance", async () => {
    await storage.make(first);
    const both = await storage.change({ ...made, disks: [...made.disks, disk("d-2", 8)] });
    expect(await seen(both, 1)).toEqual({ MiB: 8 });
    await storage.change({ ...made, disks: [disk("d-2", 8)] });
    await expect(seen(both, 0)).rejects.toThrow(/no such file/i);
    await storage.remove("i-1", form.diskTemplate);
    await expect(seen(both, 1)).rejects.toThrow(/no such file/i);
  });

  test("installation runs once and starts from empty raw files, even after a failure", async () => {
    await write(pathIn(await storage.make(first)), MIB, "of before");
    const anew = { ...first, installed: 8 };
    const half = (raw: Place) =>
      writeAt(pathIn(raw), 2 * MIB, "half").then(() => Promise.reject(new Error("broken")));
    await expect(storage.make(anew, half)).rejects.toThrow("broken");
    await storage.make(anew, (raw) => writeAt(pathIn(raw), 3, "system"));
    await write(pathIn(storage.placeOf(anew)), 512, "guest");
    expect(await seen(await storage.make({ ...anew, made: true }, half))).toEqual({
      MiB: 4,
      3: "system",
      512: "guest",
    });
  });

  test("a reinstall keeps all disks but the first, also through a failed attempt", async () => {
    const two = { ...first, disks: [...first.disks, disk("d-2", 4)] };
    const place = await storage.make(two);
    await write(pathIn(place), 0, "old system");
    await write(pathIn(place, 1), 0, "orders");
    const again = { ...two, installed: 8 };
    await expect(storage.make(again, () => Promise.reject(new Error("broken")))).rejects.toThrow("broken");
    await storage.make(again, (raw) => writeAt(pathIn(raw), 0, "new"));
    expect([await seen(place), await seen(place, 1)]).toEqual([
      { MiB: 4, 0: "new" },
      { MiB: 4, 0: "orders" },
    ]);
  });

  test("an installer that requests the data disks receives their content", async () => {
    const two = { ...first, disks: [...first.disks, disk("d-2", 4)] };
    await write(pathIn(await storage.make(two), 1), 0, "orders");
    const place = await storage.make({ ...two, installed: 8 }, async (raw, exposeDataDisks) => {
      await exposeDataDisks(new AbortController().signal);
      await writeAt(pathIn(raw, 1), 512, "added");
    });
    expect(await seen(place, 1)).toEqual({ MiB: 4, 0: "orders", 512: "added" });
  });

  test("recreates a lost disk only on request", async () => {
    const place = await storage.make(first);
    await lose(pathIn(place));
    await expect(storage.make(made)).rejects.toThrow(DisksLost);
    expect(await storage.remake(made, null)).toEqual(["d-1"]);
    expect(await seen(await storage.make(made))).toEqual({ MiB: 4 });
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
    await storage.make(first, (raw) => writeFile(pathIn(raw), bytes));
    const copy = { ...first, uuid: "i-2", disks: [disk("d-2", 8)] };
    await write(pathIn(await storage.make(copy)), MIB, "of before");

    const into = join(root, "arrived");
    const { content, isWhole } = await storage.pack(made, new AbortController().signal);
    await using archive = await Unpacking.into(into, { diskMax: 4, keepsLinks: false });
    for await (const piece of content) await archive.write(piece as Buffer);
    await archive.finish();
    expect(await isWhole).toBe(true);
    expect(contentOf(await readFile(join(into, "disk-d-1")))).toEqual(forged);
    expect((await readdir(storage.folderOf(made))).join()).not.toContain("scratch");

    await renameDisks(into, copy.disks, ["d-1"]);
    await adopt(into, storage.folderOf(copy), copy);
    expect(await seen(await storage.make({ ...copy, made: true }))).toEqual({ ...forged, MiB: 8 });
  });

  test("a symlink in the disk directory does not expose a host file", async () => {
    const place = await storage.make(first);
    const link = join(storage.folderOf(made), "disk-d-1");
    await writeFile(join(root, "secret"), "secret");
    await rm(link, { force: true });
    await symlink(join(root, "secret"), link);
    // With raw files the symlink has replaced the disk itself, so an error is expected.
    const got = await storage.make(made).then(() => seen(place), String);
    expect(got).toEqual(pathIn(place) === link ? expect.stringContaining("not a regular file") : { MiB: 4 });
  });
}
