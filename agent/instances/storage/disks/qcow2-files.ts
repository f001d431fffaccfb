import { mkdtemp, rename } from "node:fs/promises";
import { dirname, join } from "node:path";

import { SCRATCH_PREFIX } from "#agent/instances/drivers/driver-interface.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import { qemuImg } from "#agent/instances/drivers/qemu/copy-disk-image.ts";
import { listDiskFiles, rawFileOf, allocatedBytesOf } from "./raw-files.ts";
import type { DiskStore, DiskOwner } from "./disk-store-interface.ts";

const MIB = 1024 * 1024;
/** Extension of qcow2 disk files, which an imported archive cannot contain; see `ArchiveExtractor`. */
const EXTENSION = ".qcow2";
/** Length and field offsets of the qcow2 header, from QEMU's docs/interop/qcow2.txt. */
const HEADER = { bytes: 104, version: 4, backingFile: 8, size: 24, incompatible: 72 };
const MAGIC = 0x51_46_49_fb;
/** The "external data file" bit in the qcow2 header's incompatible features. */
const DATA_FILE = 0b100n;

const pathOf = ({ directory }: DiskOwner, disk: string): string =>
  `${rawFileOf(directory, disk)}${EXTENSION}`;

/**
 * Stores disks as qcow2 files, which grow as they are written. Every file was created by this host or by one that
 * shares its directory.
 */
export function qcow2Files(stopped: AbortSignal): DiskStore {
  /** Writes to a temporary file first, so that a partial disk never appears under its final name. */
  const createAtomically = async (
    path: string,
    write: (tempPath: string) => Promise<unknown>,
  ): Promise<void> => {
    const scratch = await mkdtemp(join(dirname(path), SCRATCH_PREFIX));
    const tempPath = join(scratch, "disk");
    try {
      await write(tempPath);
      await using file = await WorkloadPath.entry(tempPath).open();
      await file.chmod(0o600);
      await file.sync();
      await rename(tempPath, path);
      await syncDirectory(dirname(path));
    } finally {
      await WorkloadPath.entry(scratch).remove();
    }
  };
  const grow = async (path: string, size: number): Promise<void> => {
    if ((await readVirtualSize(path)) < size) await qemuImg(["resize", "-f", "qcow2", path, `${size}M`]);
  };
  return {
    pathOf,
    async list(owner) {
      const found = new Map<string, number>();
      // An invalid disk is listed with size 0. Its error surfaces when the disk is next prepared.
      for (const disk of await listDiskFiles(owner.directory, EXTENSION))
        found.set(disk, await readVirtualSize(pathOf(owner, disk)).catch(() => 0));
      return found;
    },
    async ensure(owner, { uuid, size }, { isNew, isInUse }) {
      const path = pathOf(owner, uuid);
      if (isNew) await createAtomically(path, (file) => qemuImg(["create", "-f", "qcow2", file, `${size}M`]));
      // While a VM has the file open, only its QEMU process may resize it.
      else if (!isInUse) await grow(path, size);
    },
    remove: (owner, disk) => WorkloadPath.entry(pathOf(owner, disk)).remove(),
    allocatedBytes: (owner, disk) => allocatedBytesOf(pathOf(owner, disk)),
    raw: {
      read: (owner, { uuid, size }, from) =>
        createAtomically(pathOf(owner, uuid), async (file) => {
          await qemuImg(["convert", "-f", "raw", "-O", "qcow2", from, file], stopped);
          await requireSameContent(from, file, stopped);
          await grow(file, size);
        }),
      async write(owner, disk, file, signal) {
        await readVirtualSize(pathOf(owner, disk));
        await qemuImg(["convert", "-f", "qcow2", "-O", "raw", pathOf(owner, disk), file], signal);
        await requireSameContent(file, pathOf(owner, disk), signal);
      },
    },
  };
}

/** Verifies a converted disk, because its source may be deleted next. */
async function requireSameContent(raw: string, qcow2: string, signal: AbortSignal): Promise<void> {
  await qemuImg(["compare", "-f", "raw", "-F", "qcow2", raw, qcow2], signal);
}

/**
 * Returns the guest-visible disk size in MiB. Rejects if the header references another file: a guest that escaped its
 * VM could forge that, and QEMU would open the file.
 */
async function readVirtualSize(path: string): Promise<number> {
  await using file = await WorkloadPath.entry(path).open();
  const { buffer: header } = await file.read(Buffer.alloc(HEADER.bytes), 0, HEADER.bytes, 0);
  if (header.readUInt32BE() !== MAGIC || header.readUInt32BE(HEADER.version) !== 3)
    throw new Error(`${path} is not a qcow2 version 3 file; restore the disk, or remove that file`);
  const hasDataFile = (header.readBigUInt64BE(HEADER.incompatible) & DATA_FILE) !== 0n;
  if (hasDataFile || header.readBigUInt64BE(HEADER.backingFile) !== 0n)
    throw new Error(`refusing to open a disk whose header refers to another file: ${path}`);
  return Math.floor(Number(header.readBigUInt64BE(HEADER.size)) / MIB);
}
