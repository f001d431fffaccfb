// oxlint-disable-next-line no-restricted-imports -- reads images, and converts them in a private directory
import { constants, copyFile, lstat, mkdtempDisposable, open, rename } from "node:fs/promises";
import { dirname, join } from "node:path";

import { Type } from "typebox";
import { Value } from "typebox/value";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { redactImageSource } from "#agent/instances/drivers/guest/image-cache.ts";
import { expandInSandbox } from "#agent/instances/drivers/guest/expand-in-sandbox.ts";
import { SCRATCH_PREFIX } from "#agent/instances/drivers/driver-interface.ts";
import type { Image } from "#agent/ports/instances.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";

const MIB = 1024 * 1024;
/** Magic numbers of compressed and archive formats, which are not accepted as disk images. */
const COMPRESSION_MAGIC = {
  "1f8b": "gzip",
  fd377a585a00: "xz",
  "28b52ffd": "zstd",
  "504b0304": "zip",
  "425a68": "bzip2",
};

/** Disk formats that would be mistaken for raw, by the offset and text of their signature. Some can name host files. */
const OTHER_FORMATS = [
  [0, "KDMV", "VMDK"],
  [0, "# Disk DescriptorFile", "VMDK"],
  [0, "vhdxfile", "VHDX"],
  [0, "conectix", "VHD"],
  [0, "QED\0", "QED"],
  [0, "WithouFreSpacExt", "Parallels"],
  [0, "WithoutFreeSpace", "Parallels"],
  [64, "\u007F\u0010\u00DA\u00BE", "VDI"],
] as const;
const TAR_SIGNATURE = { offset: 257, text: "ustar" };

/** A disk's first sector starts with the code that a BIOS runs. A GPT follows it (UEFI Specification, chapter 5). */
const SECTOR_BYTES = 512;
const BOOT_CODE_BYTES = 440;

/** Offsets in a qcow2 header (QEMU's docs/interop/qcow2), and the feature bit of an external data file. */
const QCOW2 = { version: 4, backingFile: 8, size: 24, incompatibleFeatures: 72 };
const EXTERNAL_DATA_FILE = 0b100n;

const Info = Type.Object({ "virtual-size": Type.Integer() });

type Format = "qcow2" | "raw";

/** Copies an image file to an empty disk and syncs it. An image that API users chose is parsed only in a sandbox. */
export async function copyImage(
  { path, source, stored }: Pick<Image, "source" | "stored"> & { readonly path: string },
  disk: { readonly path: string; readonly size: number },
  signal: AbortSignal,
): Promise<void> {
  const { format, bytes } = await describeImage(path, source, signal);
  const needed = Math.ceil(bytes / MIB);
  if (needed > disk.size)
    throw new Error(`the image needs a first disk of at least ${needed} MiB; the disk has ${disk.size} MiB`);
  if (format === "raw" || stored === undefined)
    await qemuImg(convertArguments(format, path, disk.path), signal);
  else await convertInSandbox(path, disk.path, signal);
  await WorkloadPath.entry(disk.path).syncFiles();
}

function convertArguments(format: Format, image: string, disk: string): readonly string[] {
  return ["convert", "-n", "--target-is-zero", "-f", format, "-O", "raw", image, disk];
}

/** Converts a qcow2 image in a directory beside the disk, and replaces the disk with the result. */
async function convertInSandbox(image: string, disk: string, signal: AbortSignal): Promise<void> {
  await using scratch = await mkdtempDisposable(join(dirname(disk), SCRATCH_PREFIX));
  const built = join(scratch.path, "disk");
  const { size, mode } = await lstat(disk);
  await copyFile(image, join(scratch.path, "image"), constants.COPYFILE_FICLONE);
  await using file = await open(built, "wx");
  await file.truncate(size);
  await expandInSandbox(["qemu-img", ...convertArguments("qcow2", "image", "disk")], {
    cwd: scratch.path,
    signal,
  });
  const result = await lstat(built);
  if (result.ino !== (await file.stat()).ino || result.size !== size)
    throw new Error("the converted image was replaced or resized");
  await file.chmod(mode);
  await rename(built, disk);
}

/** Whether a raw disk has a GPT and no code for a BIOS. */
export async function bootsOnlyWithUefi(disk: string): Promise<boolean> {
  await using file = await WorkloadPath.entry(disk).open();
  const { buffer } = await file.read(Buffer.alloc(2 * SECTOR_BYTES), { position: 0 });
  const hasGpt = buffer.toString("latin1", SECTOR_BYTES).startsWith("EFI PART");
  return hasGpt && buffer.subarray(0, BOOT_CODE_BYTES).every((byte) => byte === 0);
}

/** Returns an image's format and the size of the disk in it. */
async function describeImage(
  path: string,
  source: string,
  signal: AbortSignal,
): Promise<{ readonly format: Format; readonly bytes: number }> {
  await using file = await open(path);
  const { buffer: header } = await file.read(Buffer.alloc(SECTOR_BYTES), { position: 0 });
  const head = header.toString("hex");
  const [, compression] = Object.entries(COMPRESSION_MAGIC).find(([magic]) => head.startsWith(magic)) ?? [];
  if (compression !== undefined)
    throw new Error(
      `${redactImageSource(source)} is compressed with ${compression}; decompress it to a raw or qcow2 image`,
    );
  const has = (offset: number, text: string): boolean => header.toString("latin1", offset).startsWith(text);
  if (has(TAR_SIGNATURE.offset, TAR_SIGNATURE.text))
    throw new Error(`${redactImageSource(source)} is a tar or OVA archive; extract the disk image from it`);
  const [, , other] = OTHER_FORMATS.find(([offset, text]) => has(offset, text)) ?? [];
  if (other !== undefined)
    throw new Error(
      `${redactImageSource(source)} is a ${other} image; convert it with \`qemu-img convert -O qcow2\``,
    );
  if (!head.startsWith("514649fb")) {
    // A raw image is not parsed. It may be a block device, whose size stat(2) does not report.
    const { stdout } = await qemuImg(["info", "--output=json", "-f", "raw", path], signal);
    return { format: "raw", bytes: Value.Parse(Info, JSON.parse(stdout))["virtual-size"] };
  }
  // This is checked before qemu-img sees the image, because it would open the files that it names.
  const features =
    header.readUInt32BE(QCOW2.version) < 3 ? 0n : header.readBigUInt64BE(QCOW2.incompatibleFeatures);
  if (header.readBigUInt64BE(QCOW2.backingFile) === 0n && (features & EXTERNAL_DATA_FILE) === 0n)
    return { format: "qcow2", bytes: Number(header.readBigUInt64BE(QCOW2.size)) };
  throw new Error(
    `${redactImageSource(source)} depends on a backing or data file; flatten it with \`qemu-img convert\``,
  );
}

export async function qemuImg(
  args: readonly string[],
  signal?: AbortSignal,
): Promise<{ readonly stdout: string }> {
  return runTool(["qemu-img", ...args], signal && { signal }).catch((error: unknown) => {
    throw new Error(toolErrorMessage(error), { cause: error });
  });
}
