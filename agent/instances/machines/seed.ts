// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { qemuImg } from "./disk-image.ts";

/** A small disk with these files, as cloud-init looks for one. @param folder is made for that, and gone afterwards */
export async function seedDisk(files: Readonly<Record<string, string>>, folder: string): Promise<Buffer> {
  const [dir, disk] = [join(folder, "files"), join(folder, "disk")];
  await rm(folder, { recursive: true, force: true });
  await mkdir(dir, { recursive: true, mode: 0o700 });
  try {
    for (const [name, text] of Object.entries(files)) await writeFile(join(dir, name), text);
    const source = { driver: "vvfat", dir, label: "CIDATA", floppy: true };
    await qemuImg(["convert", "-O", "raw", `json:${JSON.stringify(source)}`, disk]);
    return await readFile(disk);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
