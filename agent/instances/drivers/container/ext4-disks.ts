// oxlint-disable-next-line no-restricted-imports -- reads /sys, and creates files in private directories
import { readdir, readFile, stat, truncate, writeFile } from "node:fs/promises";
import { basename, isAbsolute } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { CONTAINER_IDS } from "#agent/privileged/container-config.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";

// A container disk is an ext4 image file, so it has a fixed size and is moved and exported like any disk.

/** How much of a disk is read to decide whether it is blank. The Btrfs superblock starts at 64 KiB. */
const HEAD_BYTES = 68 * 1024;
/** Minimum unused space on a disk that makes its file system grow. A smaller remainder may be unusable. */
export const UNUSED_BYTES_MIN = 8 * 1024 * 1024;
const E2FSCK_ERRORS_CORRECTED = 1;
/** Time limit for the kernel to flush a stopped container's writes. */
const RELEASE_TIMEOUT_MS = 60_000;
const RELEASE_POLL_MS = 20;

/** The size of a root disk that only holds mount points. */
export const EMPTY_DISK_BYTES = 4 * 1024 * 1024;

/** Creates a formatted disk in a directory that no workload can write to. It takes space only as it is filled. */
export async function createDisk(disk: string, bytes: number, { hasJournal = true } = {}): Promise<void> {
  await writeFile(disk, "", { mode: 0o600 });
  await truncate(disk, bytes);
  // A new file reads as zeros, so its journal needs no initialization.
  await format(
    disk,
    ["-m", "0", "-i", "8192", ...(hasJournal ? [] : ["-O", "^has_journal"])],
    ["lazy_journal_init"],
  );
}

/** Formats a volume's blank file. Even a small one gets large blocks, because it may grow. */
export async function formatVolume(disk: string): Promise<void> {
  // Growing adds block groups with as many inodes as the first has, so that one must be complete.
  const group = Math.min(32_768, (await stat(disk)).size / 4096);
  const options = ["-m", "0", "-i", "8192", "-b", "4096", "-I", "256", "-g", String(group)];
  await format(disk, options, ["lazy_journal_init"]).catch((error: unknown) => {
    throw new Error(`the volume cannot be formatted: ${toolErrorMessage(error)}`, { cause: error });
  });
}

/** Returns whether a disk is blank, and the size of its ext4 file system if it has one. */
export async function contentOf(
  disk: string,
): Promise<{ readonly isBlank: boolean; readonly bytes: number | null }> {
  const { head } = await headOf(disk);
  return { isBlank: head.every((byte) => byte === 0), bytes: ext4SizeOf(head) };
}

async function format(
  disk: string,
  options: readonly string[] = [],
  extended: readonly string[] = [],
): Promise<void> {
  const owner = `root_owner=${CONTAINER_IDS.first}:${CONTAINER_IDS.first}`;
  await runTool([
    "/sbin/mke2fs",
    "-q",
    "-F",
    "-t",
    "ext4",
    ...options,
    "-E",
    [owner, ...extended].join(","),
    disk,
  ]);
}

/** Formats a blank disk, or grows its ext4 file system to fill it. Other content, even if damaged, is preserved. */
export async function prepareFileSystem(disk: string): Promise<void> {
  const { head, bytes } = await headOf(disk);
  try {
    if (head.every((byte) => byte === 0)) {
      await format(disk);
    } else if (bytes - (ext4SizeOf(head) ?? bytes) >= UNUSED_BYTES_MIN) {
      await runTool(["/sbin/e2fsck", "-f", "-p", disk]).catch((error: unknown) => {
        if ((error as { readonly code?: unknown }).code !== E2FSCK_ERRORS_CORRECTED) throw error;
      });
      await runTool(["/sbin/resize2fs", disk]);
    }
  } catch (error) {
    throw new Error(`a disk of the container cannot be used: ${toolErrorMessage(error)}`, { cause: error });
  }
}

/** Punches holes where an unmounted file system has free blocks. One that e2fsck does not accept keeps them. */
export async function dropFreeBlocks(disk: string, signal: AbortSignal): Promise<void> {
  await runTool(["/sbin/e2fsck", "-f", "-p", "-E", "discard", disk], { signal }).catch(() =>
    signal.throwIfAborted(),
  );
}

async function headOf(disk: string): Promise<{ readonly head: Buffer; readonly bytes: number }> {
  await using file = await WorkloadPath.entry(disk).open();
  const { buffer } = await file.read(Buffer.alloc(HEAD_BYTES), 0, HEAD_BYTES, 0);
  return { head: buffer, bytes: (await file.stat()).size };
}

/** Returns the file system's size in bytes, or null if not ext4 (kernel docs: filesystems/ext4/super). */
function ext4SizeOf(head: Buffer): number | null {
  const block = head.subarray(1024);
  if (block.readUInt16LE(0x38) !== 0xef_53) return null;
  const count = block.readUInt32LE(0x4) + block.readUInt32LE(0x1_50) * 2 ** 32;
  return count * 2 ** (10 + block.readUInt32LE(0x18));
}

/**
 * Waits until no loop device uses these disk files, or any whose name contains one of these names. Only then do they
 * contain all writes. Hosts in containers share their loop devices, so the inode distinguishes a disk from another host's copy.
 */
export async function waitForLoopRelease(disks: readonly string[]): Promise<void> {
  const inodes = await Promise.all(
    disks.map(async (disk) =>
      isAbsolute(disk) ? ((await stat(disk, { bigint: true }).catch(() => null))?.ino ?? 0n) : null,
    ),
  );
  const isOwn = (file: string): boolean => {
    const [, inode] = /@(\d+)/.exec(file) ?? [];
    return disks.some(
      (disk, at) =>
        file.includes(basename(disk)) && (inode === undefined || inode === String(inodes[at] ?? inode)),
    );
  };
  const deadlineMs = performance.now() + RELEASE_TIMEOUT_MS;
  while ((await loopBackingFiles()).some(isOwn)) {
    if (performance.now() > deadlineMs) throw new Error("the container's disks are still mounted");
    await sleep(RELEASE_POLL_MS);
  }
}

async function loopBackingFiles(): Promise<readonly string[]> {
  const devices = (await readdir("/sys/block")).filter((name) => name.startsWith("loop"));
  return Promise.all(
    devices.map((name) => readFile(`/sys/block/${name}/loop/backing_file`, "utf8").catch(() => "")),
  );
}
