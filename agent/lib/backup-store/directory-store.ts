import { createHash } from "node:crypto";
import { open, readFile, readdir, rename, rm, stat } from "node:fs/promises";
import { dirname, join } from "node:path";

import { BackupDirectory } from "#agent/lib/files/mount-checked-backup-directory.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { readDiskSpace } from "#agent/lib/files/disk-space.ts";
import { syncDirectory, writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { UNFINISHED_MS_MAX } from "#shared/registry/queries/backup-ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { withFileCheck } from "./file-check.ts";
import {
  MANIFEST_FILE,
  parseManifest,
  completeManifest,
  type BackupKind,
  type BackupStore,
  type NewBackup,
} from "./store-interface.ts";
import { CHUNK_BYTES, chunksOf } from "#agent/lib/files/read-chunks.ts";

const UNFINISHED_SUFFIX = ".unfinished";
/** Fraction of the backup disk to leave free, because the agent's own data may be on it. */
const RESERVE_FRACTION = 0.1;

/** Stores each backup as a subdirectory of a local directory, which may be a shared mount. */
export class DirectoryStore<M extends StoredBackup> implements BackupStore<M> {
  readonly location: string;
  readonly #kind: BackupKind<M>;
  readonly #directory: BackupDirectory;

  constructor(
    kind: BackupKind<M>,
    { directory, dataDir }: { readonly directory: string; readonly dataDir: string },
  ) {
    this.#kind = kind;
    this.location = kind.directory === "" ? directory : join(directory, kind.directory);
    this.#directory = new BackupDirectory({ path: directory, dataDir });
  }

  listIds(): Promise<readonly string[]> {
    return readdir(this.location).catch((error: unknown) => {
      if (errorCode(error) === "ENOENT") return [];
      throw error;
    });
  }

  async list(): Promise<readonly M[]> {
    const names = await this.listIds();
    const found = await Promise.all(
      names.map(async (name) => {
        if (name.endsWith(UNFINISHED_SUFFIX)) return null;
        const text = await readFile(join(this.location, name, MANIFEST_FILE), "utf8").catch(() => null);
        const manifest = text === null ? null : parseManifest(this.#kind, text);
        // Skip a backup copied under another name: it cannot be read by its id, and retention would count it twice.
        if (manifest?.id !== name) return null;
        return withFileCheck(manifest, (file) =>
          stat(join(this.location, name, file)).then(
            ({ size }) => ({ bytes: size }),
            () => undefined,
          ),
        );
      }),
    );
    return found.flatMap((one) => one ?? []);
  }

  async save({ directory, files, manifest, key }: NewBackup<M>, signal: AbortSignal): Promise<M> {
    await this.#directory.requireMounted();
    const unfinished = join(this.location, `${manifest.id}${UNFINISHED_SUFFIX}`);
    await makeDirectory(unfinished, 0o700);
    try {
      const saved = [];
      for (const name of files) {
        const to = join(unfinished, name);
        await makeDirectory(dirname(to), 0o700);
        saved.push({ name, ...(await copyHashed(join(directory, name), to, signal)) });
      }
      // Read the files back to verify what was actually stored.
      for (const { name, sha256 } of saved)
        if ((await hashOf(join(unfinished, name), signal)) !== sha256)
          throw new Error(`a backup file read back from ${this.location} differs from what was written`);
      const backup = completeManifest<M>(manifest, saved, key);
      await writeFileAtomic(join(unfinished, MANIFEST_FILE), `${JSON.stringify(backup, null, 2)}\n`, 0o600);
      await rename(unfinished, join(this.location, manifest.id));
      await syncDirectory(this.location);
      return backup;
    } catch (error) {
      await rm(unfinished, { recursive: true, force: true });
      throw error;
    }
  }

  async readChunk(id: string, name: string, at: number): Promise<Uint8Array> {
    await using file = await open(join(this.location, id, name)).catch((error: unknown) => {
      if (errorCode(error) !== "ENOENT") throw error;
      throw new AppError("not_found", { what: `file ${name} of backup ${id}` });
    });
    const { buffer, bytesRead } = await file.read(Buffer.alloc(CHUNK_BYTES), 0, CHUNK_BYTES, at);
    return buffer.subarray(0, bytesRead);
  }

  async remove(id: string): Promise<void> {
    // Delete the manifest first, so that a partly deleted backup is never listed.
    await rm(join(this.location, id, MANIFEST_FILE), { force: true });
    const { attachments } = this.#kind;
    if (attachments !== undefined)
      await rm(join(this.location, attachments, id), { recursive: true, force: true });
    await rm(join(this.location, id), { recursive: true, force: true });
  }

  async missingBytesFor(bytes: number): Promise<number> {
    await this.#directory.requireMounted();
    await makeDirectory(this.location, 0o700);
    const { totalBytes, freeBytes } = await readDiskSpace(this.location);
    return Math.max(0, bytes + totalBytes * RESERVE_FRACTION - freeBytes);
  }

  async sweep(isAbandoned: (id: string) => boolean): Promise<void> {
    for (const name of await readdir(this.location).catch(() => [])) {
      if (!name.endsWith(UNFINISHED_SUFFIX) || !isAbandoned(name.slice(0, -UNFINISHED_SUFFIX.length)))
        continue;
      const path = join(this.location, name);
      const { mtimeMs } = await stat(path);
      if (Date.now() - mtimeMs > UNFINISHED_MS_MAX) await rm(path, { recursive: true, force: true });
    }
  }
}

async function copyHashed(
  from: string,
  to: string,
  signal: AbortSignal,
): Promise<{ readonly bytes: number; readonly sha256: string }> {
  const hash = createHash("sha256");
  let bytes = 0;
  await using file = await open(to, "w", 0o600);
  for await (const chunk of chunksOf(from, signal)) {
    hash.update(chunk);
    bytes += chunk.length;
    await file.writeFile(chunk);
  }
  await file.sync();
  return { bytes, sha256: hash.digest("hex") };
}

async function hashOf(path: string, signal: AbortSignal): Promise<string> {
  const hash = createHash("sha256");
  for await (const chunk of chunksOf(path, signal)) hash.update(chunk);
  return hash.digest("hex");
}
