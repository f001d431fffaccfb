// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { qemuImg } from "./copy-disk-image.ts";

/** Builds a cloud-init seed disk with these files. Creates and removes the temporary `directory`. */
export async function seedDisk(files: Readonly<Record<string, string>>, directory: string): Promise<Buffer> {
  const [dir, disk] = [join(directory, "files"), join(directory, "disk")];
  await rm(directory, { recursive: true, force: true });
  await mkdir(dir, { recursive: true, mode: 0o700 });
  try {
    for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text);
    const source = { driver: "vvfat", dir, label: "CIDATA", floppy: true };
    await qemuImg(["convert", "-O", "raw", `json:${JSON.stringify(source)}`, disk]);
    return await readFile(disk);
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
