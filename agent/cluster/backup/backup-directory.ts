import { constants } from "node:fs";
import { mkdir, open, readdir, rename, rm, stat, type FileHandle } from "node:fs/promises";
import { dirname, isAbsolute, join } from "node:path";

import PQueue from "p-queue";

import { type BackupOrigin, packBackup, type PackedBackup, unpackBackup } from "./serialization.ts";
import { verifyBackup } from "./verify.ts";
import { syncDirectory, writeSynced } from "#agent/lib/files/atomic-write.ts";
import { pathError } from "#agent/lib/path-error.ts";
import type { BackupFile, BackupHealth, Backups } from "#agent/ports/registry-backup.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Inventory } from "#agent/ports/inventory.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import {
  BACKUP_BYTES_MAX,
  BACKUP_HEADER_BYTES_MAX,
  BACKUP_NAME,
  backupName,
  parseBackupHeader,
  type BackupHeader,
} from "#shared/contract/registry-backup-format.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { BACKUPS_RETAINED } from "#shared/lib/limits.ts";
import { epochMs, type EpochMs } from "#shared/lib/time.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Backup directory, relative to the persistent storage path, which survives the loss of the host. */
const DIRECTORY = "backups";
const FIELD = "recovery_filename";
const READ_ADVICE = "specify a backup that the agent's user can read";
const WRITE_ADVICE = "make sure that the directory is writable by the agent's user and has free space";
const READ_ONLY_ADVICE =
  "mount the file system read-write; `muster config check` lists the permissions that the service needs";

interface Deps {
  readonly inventory: Pick<Inventory, "paths">;
  readonly clock: Clock;
  readonly log: Log;
}

type BackupCreator = Omit<BackupOrigin, "at">;

/** Stores registry backups as files in this host's persistent storage. */
export class BackupDirectory implements Backups, BackupHealth {
  readonly #deps: Deps;
  readonly #creator: BackupCreator;
  readonly #saveQueue = new PQueue({ concurrency: 1 });
  #lastSuccessAt: EpochMs | null = null;
  #failures = 0;
  #failure: string | null = null;

  constructor(deps: Deps, options: BackupCreator) {
    this.#deps = deps;
    this.#creator = options;
  }

  get lastSuccessAt(): EpochMs | null {
    return this.#lastSuccessAt;
  }

  get failures(): number {
    return this.#failures;
  }

  get failure(): string | null {
    return this.#failure;
  }

  /** Records a successful backup without writing one, for when the newest exists and is still current. */
  confirm(): void {
    this.#lastSuccessAt = this.#deps.clock.now();
    this.#failure = null;
  }

  pack(state: Readonly<RegistryState>, identity: ClusterIdentity): Promise<PackedBackup> {
    const { clock } = this.#deps;
    return packBackup(state, identity, { ...this.#creator, at: clock.now() }, clock);
  }

  /** Writes a registry backup. The state is captured before the first await; concurrent saves run in sequence. */
  save(state: Readonly<RegistryState>, identity: ClusterIdentity): Promise<BackupFile> {
    const packed = this.pack(state, identity);
    return this.#saveQueue.add(async () => this.#save(await packed));
  }

  /**
   * Returns this host's newest backup of the cluster (of any cluster if `clusterId` is null), or null. Reads only
   * headers. Never rejects: an unreadable directory counts as empty.
   */
  async newest(clusterId: string | null): Promise<BackupFile | null> {
    const [newest = null] = await this.#listOwnBackups(clusterId).catch(() => []);
    if (newest !== null) this.#lastSuccessAt ??= epochMs(newest.head.taken_at_ms);
    return newest;
  }

  async read(path: string): Promise<{ head: BackupHeader; path: string; state: RegistryState }> {
    const found = await this.#find(path);
    const bytes = await readWhole(found);
    try {
      return { ...unpackBackup(bytes), path: found };
    } catch (error) {
      throw unusableBackupError(found, errorMessage(error));
    }
  }

  get #directory(): string {
    return join(this.#deps.inventory.paths().persistent, DIRECTORY);
  }

  async #save({ head, bytes }: PackedBackup): Promise<BackupFile> {
    const directory = this.#directory;
    const path = join(directory, backupName(head));
    try {
      await makeOwnDirectory(directory);
      // One temporary name per host: the next backup overwrites a file left by a crash, and the name is never mistaken
      // for a backup's.
      const tempPath = join(directory, `.muster-${this.#creator.host}.draft`);
      await rm(tempPath, { force: true });
      try {
        await writeSynced(tempPath, bytes, 0o600);
        await this.#verifyWritten(tempPath, head);
        await rename(tempPath, path);
      } finally {
        await rm(tempPath, { force: true });
      }
      await syncDirectory(directory);
    } catch (error) {
      const refusal = pathError(path, error, errorCode(error) === "EROFS" ? READ_ONLY_ADVICE : WRITE_ADVICE);
      this.#failures += 1;
      this.#failure = refusal.message;
      throw refusal;
    }
    this.#failure = null;
    this.#lastSuccessAt = epochMs(head.taken_at_ms);
    await this.#removeOldest(head, path);
    return { path, head };
  }

  /** Reads the temporary file back before the rename, so a file with a backup name is always complete. */
  async #verifyWritten(path: string, head: BackupHeader): Promise<void> {
    const verdict = await verifyBackup(path, head.bytes, this.#deps);
    if ("problem" in verdict) throw new Error(`backup verification failed: the file ${verdict.problem}`);
    if (verdict.head.sha256 !== head.sha256)
      throw new Error("backup verification failed: the file differs from the data that was written");
  }

  /**
   * Deletes backups beyond the retention limit. A failed deletion does not fail the new backup. Backups of other
   * incarnations are retained: after a recovery they may be the only copy of the earlier data.
   */
  async #removeOldest({ cluster_id, incarnation }: BackupHeader, keep: string): Promise<void> {
    try {
      const own = await this.#listOwnBackups(cluster_id);
      const others = own.filter(({ path, head }) => path !== keep && head.incarnation === incarnation);
      for (const { path } of duplicatesLast(others).slice(BACKUPS_RETAINED - 1))
        await rm(path, { force: true });
    } catch (error) {
      this.#deps.log.warn({ err: error, folder: this.#directory }, "failed to remove old backups");
    }
  }

  /**
   * Lists this host's readable backups of the cluster (of any cluster if `clusterId` is null), newest first. Sorts by
   * log position because the wall clock can be changed.
   */
  async #listOwnBackups(clusterId: string | null): Promise<BackupFile[]> {
    const directory = this.#directory;
    const own: BackupFile[] = [];
    for (const name of await readdir(directory)) {
      if (!BACKUP_NAME.test(name)) continue;
      const path = join(directory, name);
      const head = await readHeader(path);
      if (head === null || head.host !== this.#creator.host) continue;
      if (clusterId === null || head.cluster_id === clusterId) own.push({ path, head });
    }
    return own.toSorted(({ head: a }, { head: b }) => newerFirst(a, b));
  }

  async #find(path: string): Promise<string> {
    if (isAbsolute(path)) return path;
    const { persistent, ephemeral } = this.#deps.inventory.paths();
    const tried = [persistent, join(persistent, DIRECTORY), ephemeral].map((directory) =>
      join(directory, path),
    );
    for (const one of tried) {
      if (await exists(one)) return one;
    }
    const cause = `backup file not found; tried ${tried.join(", ")}`;
    throw new AppError("path_error", { path, cause, errno: "ENOENT" }, `${path}: ${cause}; ${READ_ADVICE}`);
  }
}

function newerFirst(a: BackupHeader, b: BackupHeader): number {
  return (
    b.incarnation - a.incarnation || b.term - a.term || b.index - a.index || b.taken_at_ms - a.taken_at_ms
  );
}

/**
 * Moves backups that duplicate an earlier backup to the end of the list. A repeatedly failing recovery backs up the
 * same content each time and must not evict the file it recovers from.
 */
function duplicatesLast(newest: readonly BackupFile[]): readonly BackupFile[] {
  const seen = new Set<string>();
  const firsts = new Set<BackupFile>();
  for (const one of newest.toSorted((a, b) => a.head.taken_at_ms - b.head.taken_at_ms)) {
    const { incarnation, term, index } = one.head;
    const content = `${incarnation} ${term} ${index}`;
    if (!seen.has(content)) firsts.add(one);
    seen.add(content);
  }
  return [...newest.filter((one) => firsts.has(one)), ...newest.filter((one) => !firsts.has(one))];
}

/** Creates the directory but not its parents, so that unmounted persistent storage is not recreated on another disk. */
async function makeOwnDirectory(path: string): Promise<void> {
  try {
    await mkdir(path, { mode: 0o700 });
  } catch (error) {
    if (errorCode(error) !== "EEXIST" || !(await stat(path)).isDirectory()) throw error;
    return;
  }
  await syncDirectory(dirname(path));
}

/** Returns the backup header, or null if the path is unreadable, not a regular file or not a backup. */
async function readHeader(path: string): Promise<BackupHeader | null> {
  try {
    await using file = await openRegularFile(path);
    const { buffer, bytesRead } = await file.read(Buffer.alloc(BACKUP_HEADER_BYTES_MAX), { position: 0 });
    const end = buffer.subarray(0, bytesRead).indexOf("\n");
    const found = end === -1 ? null : parseBackupHeader(buffer.toString("utf8", 0, end));
    return found !== null && "head" in found ? found.head : null;
  } catch {
    return null;
  }
}

/** Reads a backup file. Rejects with `path_error`, or `config_error` if it is too large or not a regular file. */
async function readWhole(path: string): Promise<Buffer> {
  try {
    await using file = await openRegularFile(path);
    const { size } = await file.stat();
    if (size > BACKUP_BYTES_MAX)
      throw unusableBackupError(
        path,
        `is too large for a backup: ${size} bytes, and the limit is ${BACKUP_BYTES_MAX}`,
      );
    return await file.readFile();
  } catch (error) {
    throw error instanceof AppError ? error : pathError(path, error, READ_ADVICE);
  }
}

/** Opens the file without blocking if the path is a FIFO. */
async function openRegularFile(path: string): Promise<FileHandle> {
  const file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
  if ((await file.stat()).isFile()) return file;
  await file.close();
  throw unusableBackupError(path, "is not a regular file");
}

async function exists(path: string): Promise<boolean> {
  try {
    await stat(path);
    return true;
  } catch (error) {
    if (errorCode(error) === "ENOENT" || errorCode(error) === "ENOTDIR") return false;
    throw pathError(path, error, READ_ADVICE);
  }
}

function unusableBackupError(path: string, problem: string): AppError {
  return new AppError("config_error", { field: FIELD, rule: `${path} ${problem}` });
}
