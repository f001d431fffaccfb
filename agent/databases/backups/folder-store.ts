import { createHash } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- reads a private directory, and writes the store
import { createReadStream } from "node:fs";
// oxlint-disable-next-line no-restricted-imports -- reads a private directory, and writes the store
import { open, readFile, readdir, rename, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";

import { BackupDirectory } from "#agent/files/backup-directory.ts";
import { makeFolder } from "#agent/files/make-folder.ts";
import { spaceUnder } from "#agent/files/space.ts";
import { syncFolder, writeWhole } from "#agent/files/whole-file.ts";
import { UNFINISHED_MS_MAX } from "#shared/databases/backup-ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { ABOUT, aboutIn, withFiles, type BackupStore, type NewBackup } from "./store.ts";

/** Directory name suffix of a backup that is still being written. */
const UNFINISHED = ".unfinished";
const PIECE_BYTES = 1024 * 1024;
/** Fraction of the backup disk to leave free, because the agent's own data may be on it. */
const RESERVE = 0.1;

/** Stores each backup as a subdirectory of a local directory, which may be a shared mount. */
export class FolderStore implements BackupStore {
  readonly place: string;
  readonly #directory: BackupDirectory;

  constructor({ folder, dataDir }: { readonly folder: string; readonly dataDir: string }) {
    this.place = folder;
    this.#directory = new BackupDirectory({ path: folder, dataDir });
  }

  async list(): Promise<readonly DatabaseBackup[]> {
    const names = await readdir(this.place).catch((error: unknown) => {
      if (errorCode(error) === "ENOENT") return [];
      throw error;
    });
    const found = await Promise.all(
      names.map(async (name) => {
        if (name.endsWith(UNFINISHED)) return null;
        const text = await readFile(join(this.place, name, ABOUT), "utf8").catch(() => null);
        const about = text === null ? null : aboutIn(text);
        // A copy under another name cannot be read by its id, and retention would count the backup twice.
        return about?.id === name ? about : null;
      }),
    );
    return found.flatMap((one) => one ?? []);
  }

  async save({ folder, files, about }: NewBackup, signal: AbortSignal): Promise<DatabaseBackup> {
    await this.#directory.requireMounted();
    const unfinished = join(this.place, `${about.id}${UNFINISHED}`);
    await makeFolder(unfinished, 0o700);
    try {
      const saved = [];
      for (const name of files) {
        const to = join(unfinished, name);
        await makeFolder(dirname(to), 0o700);
        saved.push({ name, ...(await copyHashed(join(folder, name), to, signal)) });
      }
      // Read the files back to verify what was actually stored.
      for (const { name, sha256 } of saved)
        if ((await hashOf(join(unfinished, name), signal)) !== sha256)
          throw new Error(`${this.place} does not keep what is written to it`);
      const backup = withFiles(about, saved);
      await writeWhole(join(unfinished, ABOUT), `${JSON.stringify(backup, null, 2)}\n`, 0o600);
      await rename(unfinished, join(this.place, about.id));
      await syncFolder(this.place);
      return backup;
    } catch (error) {
      await rm(unfinished, { recursive: true, force: true });
      throw error;
    }
  }

  async piece(id: string, name: string, at: number): Promise<Uint8Array> {
    await using file = await open(join(this.place, id, name)).catch((error: unknown) => {
      if (errorCode(error) !== "ENOENT") throw error;
      throw new AppError("not_found", { what: `${name} of the backup ${id}` });
    });
    const { buffer, bytesRead } = await file.read(Buffer.alloc(PIECE_BYTES), 0, PIECE_BYTES, at);
    return buffer.subarray(0, bytesRead);
  }

  async remove(id: string): Promise<void> {
    // Delete the manifest first, so that a partly deleted backup is never listed.
    await rm(join(this.place, id, ABOUT), { force: true });
    await rm(join(this.place, id), { recursive: true, force: true });
  }

  async lacksFor(bytes: number): Promise<number> {
    await this.#directory.requireMounted();
    await makeFolder(this.place, 0o700);
    const { totalBytes, freeBytes } = await spaceUnder(this.place);
    return Math.max(0, bytes + totalBytes * RESERVE - freeBytes);
  }

  async sweep(isAbandoned: (id: string) => boolean): Promise<void> {
    for (const name of await readdir(this.place).catch(() => [])) {
      if (!name.endsWith(UNFINISHED) || !isAbandoned(name.slice(0, -UNFINISHED.length))) continue;
      const path = join(this.place, name);
      const { mtimeMs } = await stat(path);
      if (Date.now() - mtimeMs > UNFINISHED_MS_MAX) await rm(path, { recursive: true, force: true });
    }
  }
}

/** Copies and syncs a file, and returns its size and checksum. */
async function copyHashed(
  from: string,
  to: string,
  signal: AbortSignal,
): Promise<{ readonly bytes: number; readonly sha256: string }> {
  const hash = createHash("sha256");
  let bytes = 0;
  await using file = await open(to, "w", 0o600);
  for await (const piece of createReadStream(from, { highWaterMark: PIECE_BYTES, signal })) {
    hash.update(piece as Buffer);
    bytes += (piece as Buffer).length;
    await file.writeFile(piece as Buffer);
  }
  await file.sync();
  return { bytes, sha256: hash.digest("hex") };
}

async function hashOf(path: string, signal: AbortSignal): Promise<string> {
  const hash = createHash("sha256");
  for await (const piece of createReadStream(path, { highWaterMark: PIECE_BYTES, signal }))
    hash.update(piece as Buffer);
  return hash.digest("hex");
}
