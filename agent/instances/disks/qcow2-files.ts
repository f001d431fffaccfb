import { mkdtemp, rename } from "node:fs/promises";
import { dirname, join } from "node:path";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { syncFolder } from "#agent/files/whole-file.ts";
import { qemuImg } from "#agent/instances/machines/disk-image.ts";
import { disksIn, rawFileOf, takenBy } from "./raw-files.ts";
import { SCRATCH, type DiskStore, type Holder } from "./store.ts";

const MIB = 1024 * 1024;
/** An imported archive cannot contain a file with this extension; see `Unpacking`. */
const ENDING = ".qcow2";
/** Length and field offsets of the qcow2 header, from QEMU's docs/interop/qcow2.txt. */
const HEADER = { bytes: 104, version: 4, backingFile: 8, size: 24, incompatible: 72 };
const MAGIC = 0x51_46_49_fb;
/** The "external data file" bit in the header's incompatible features. */
const DATA_FILE = 0b100n;

const pathOf = ({ folder }: Holder, disk: string): string => `${rawFileOf(folder, disk)}${ENDING}`;

/**
 * Stores disks as qcow2 files, which grow as they are written. Every file was created by this host or by one that
 * shares its directory.
 */
export function qcow2Files(stopped: AbortSignal): DiskStore {
  /** Writes to a temporary file first, so that a partial disk never appears under its final name. */
  const makeBy = async (path: string, write: (unfinished: string) => Promise<unknown>): Promise<void> => {
    const scratch = await mkdtemp(join(dirname(path), SCRATCH));
    const unfinished = join(scratch, "disk");
    try {
      await write(unfinished);
      await using file = await WorkloadPath.entry(unfinished).open();
      await file.chmod(0o600);
      await file.sync();
      await rename(unfinished, path);
      await syncFolder(dirname(path));
    } finally {
      await WorkloadPath.entry(scratch).remove();
    }
  };
  const grow = async (path: string, size: number): Promise<void> => {
    if ((await sizeOf(path)) < size) await qemuImg(["resize", "-f", "qcow2", path, `${size}M`]);
  };
  return {
    pathOf,
    async list(of) {
      const found = new Map<string, number>();
      // An invalid disk is listed with size 0. Its error surfaces when the disk is next prepared.
      for (const disk of await disksIn(of.folder, ENDING))
        found.set(disk, await sizeOf(pathOf(of, disk)).catch(() => 0));
      return found;
    },
    async make(of, { uuid, size }, { isNew, isInUse }) {
      const path = pathOf(of, uuid);
      if (isNew) await makeBy(path, (file) => qemuImg(["create", "-f", "qcow2", file, `${size}M`]));
      // While a VM has the file open, only its QEMU process may resize it.
      else if (!isInUse) await grow(path, size);
    },
    remove: (of, disk) => WorkloadPath.entry(pathOf(of, disk)).remove(),
    taken: (of, disk) => takenBy(pathOf(of, disk)),
    raw: {
      read: (of, { uuid, size }, from) =>
        makeBy(pathOf(of, uuid), async (file) => {
          await qemuImg(["convert", "-f", "raw", "-O", "qcow2", from, file], stopped);
          await grow(file, size);
        }),
      async write(of, disk, file, signal) {
        await sizeOf(pathOf(of, disk));
        await qemuImg(["convert", "-f", "qcow2", "-O", "raw", pathOf(of, disk), file], signal);
      },
    },
  };
}

/**
 * Returns the guest-visible disk size in MiB. Rejects if the header references another file: a guest that escaped its
 * VM could forge that, and QEMU would open the file.
 */
async function sizeOf(path: string): Promise<number> {
  await using file = await WorkloadPath.entry(path).open();
  const { buffer: header } = await file.read(Buffer.alloc(HEADER.bytes), 0, HEADER.bytes, 0);
  if (header.readUInt32BE() !== MAGIC || header.readUInt32BE(HEADER.version) !== 3)
    throw new Error(`${path} is not qcow2 of version 3; bring the disk back, or remove that file`);
  const hasDataFile = (header.readBigUInt64BE(HEADER.incompatible) & DATA_FILE) !== 0n;
  if (hasDataFile || header.readBigUInt64BE(HEADER.backingFile) !== 0n)
    throw new Error(`a disk names another file in its header, and is not opened: ${path}`);
  return Math.floor(Number(header.readBigUInt64BE(HEADER.size)) / MIB);
}
