import { open, readdir, readlink, type FileHandle } from "node:fs/promises";

import { vi } from "vitest";

/** One fsync call, with the file's size or the directory's entries at that moment. */
export interface SyncRecord {
  readonly path: string;
  readonly holds: number | readonly string[];
}

/** Returns the fsync and fdatasync calls made during `work`, in order. The syncs are still performed. */
export async function syncsDuring(work: () => Promise<unknown>): Promise<SyncRecord[]> {
  const synced: SyncRecord[] = [];
  const handles = await prototypeOfHandles();
  const spies = (["sync", "datasync"] as const).map((name) => {
    // oxlint-disable-next-line typescript/unbound-method -- called with the right `this` below
    const sync = handles[name];
    return vi.spyOn(handles, name).mockImplementation(async function (this: FileHandle) {
      synced.push(await describeFile(this));
      await sync.call(this);
    });
  });
  try {
    await work();
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
  return synced;
}

async function prototypeOfHandles(): Promise<FileHandle> {
  await using any = await open("/dev/null");
  return Object.getPrototypeOf(any) as FileHandle;
}

async function describeFile(file: FileHandle): Promise<SyncRecord> {
  const path = await readlink(`/proc/self/fd/${file.fd}`);
  const found = await file.stat();
  return { path, holds: found.isDirectory() ? (await readdir(path)).toSorted() : found.size };
}
