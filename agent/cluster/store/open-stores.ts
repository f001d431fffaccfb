import { chmod, mkdir, open, readdir } from "node:fs/promises";
import { join } from "node:path";

import { LevelBootstrapStore } from "./bootstrap-store.ts";
import { JournaledWriter, initBatchCounter, isDiskFullError } from "./journaled-writer.ts";
import { asStoreDamage, createLevelDatabase, type Database, type BatchOperation } from "./leveldb.ts";
import { checkFormat } from "./format-version.ts";
import { LevelDisk } from "./disk-health.ts";
import { LevelIdentityStore, clusterStep } from "./identity-store.ts";
import { CLUSTER_RANGES, KEYS, prefixRange } from "./key-layout.ts";
import { LevelLogStore, hardStateStep } from "./raft-log-store.ts";
import { REJOIN_ADVICE } from "./checksummed-record.ts";
import { DeletedDataPurger } from "./purge-deleted-data.ts";
import { Scrub } from "./store-scrubber.ts";
import { LevelSnapshotStore } from "./snapshot-store.ts";
import type { Log } from "#agent/ports/log.ts";
import { StoreDamaged, WriteFailed, type StoreDisk, type Stores } from "#agent/ports/cluster-stores.ts";
import { pathError } from "#agent/lib/path-error.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const READ_BYTES = 1024 * 1024;

export type DiskStores = Stores & { readonly disk: StoreDisk } & AsyncDisposable;

/**
 * Opens the database in `dir`, creating it with owner-only access if needed. Only one process may have it open. Rejects
 * with `path_error` (locked, not writable, newer format), `WriteFailed` (disk full) or `StoreDamaged`.
 */
export async function openStores(dir: string, deps: { readonly log: Log }): Promise<DiskStores> {
  await makePrivate(dir);
  await checkFiles(dir);
  const db = createLevelDatabase(dir);
  await openDatabase(db, dir);
  try {
    await checkFormat(db, dir);
    if (await initBatchCounter(db)) await reopen(db, dir);
    return createStores(db, await JournaledWriter.open(db, `${dir}.journal`), deps.log, dir);
  } catch (error) {
    await db.close();
    throw isDiskFullError(error) ? new WriteFailed(error, { full: true }) : (asStoreDamage(error) ?? error);
  }
}

async function checkFiles(dir: string): Promise<void> {
  await requireCurrentFile(dir);
  await checkReadable(dir);
}

async function reopen(db: Database, dir: string): Promise<void> {
  await db.close();
  await checkFiles(dir);
  await openDatabase(db, dir);
}

async function openDatabase(db: Database, dir: string): Promise<void> {
  try {
    await db.open();
  } catch (error) {
    throw openError(dir, error);
  }
}

function createStores(db: Database, writes: JournaledWriter, log: Log, dir: string): DiskStores {
  const logStore = new LevelLogStore({ db, writes, log });
  const snapshots = new LevelSnapshotStore({ db, writes, log });
  const reopenDatabase = async (): Promise<void> => {
    await reopen(db, dir);
    logStore.invalidateCache();
  };
  const scrub = new Scrub({ db, snapshots }, { dir });
  const identity = new LevelIdentityStore({ db, writes });
  const purger = new DeletedDataPurger({ db, writes, log });
  const disk = new LevelDisk({ writes, scrub, log, reopenDatabase }, { dir });
  return {
    log: logStore,
    snapshots,
    identity,
    bootstrap: new LevelBootstrapStore({ db, writes }),
    disk,
    async held() {
      await writes.flush();
      await using snapshot = db.snapshot();
      const cluster = await identity.clusterAt({ snapshot });
      if (cluster === null) return null;
      const held = await logStore.read({ snapshot });
      return { identity: cluster, ...held, snapshot: await snapshots.read({ snapshot }) };
    },
    async recover(recovered) {
      await writes.flush();
      await snapshots.replace(recovered.meta, recovered.body, async (steps) => {
        const former: BatchOperation[] = [];
        for (const key of await db.keys(prefixRange(KEYS.entry)).all()) former.push({ type: "del", key });
        former.push({ type: "del", key: KEYS.anchor });
        const now = [hardStateStep(recovered.hardState), clusterStep(recovered.identity)];
        await writes.write([...former, ...steps, ...now]);
      });
      logStore.invalidateCache();
    },
    purgeDeletedData: () => purger.clear({ removed: true }),
    async forgetCluster() {
      await writes.flush();
      const steps: BatchOperation[] = [];
      for (const prefix of CLUSTER_RANGES) {
        for (const key of await db.keys(prefixRange(prefix)).all()) steps.push({ type: "del", key });
      }
      await writes.write(steps);
      logStore.invalidateCache();
      await purger.clear({ removed: steps.length > 0 });
    },
    async [Symbol.asyncDispose]() {
      await disk[Symbol.asyncDispose]();
      await writes[Symbol.asyncDispose]();
      await db.close();
    },
  };
}

async function makePrivate(dir: string): Promise<void> {
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    await chmod(dir, 0o700);
  } catch (error) {
    throw pathError(dir, error);
  }
}

/**
 * Throws if LevelDB's `CURRENT` file is missing but data files exist. LevelDB would start an empty database, and a
 * voter would lose its votes and log. An interrupted first start leaves only the first manifest, which is allowed.
 */
async function requireCurrentFile(dir: string): Promise<void> {
  const files = await readdir(dir);
  if (files.includes("CURRENT")) return;
  const left = files.find((file) => /^(?:\d+\.(?:ldb|sst|log)|MANIFEST-(?!0*1$)\d+)$/.test(file));
  if (left === undefined) return;
  throw new StoreDamaged(
    `the registry store in ${dir} is missing its CURRENT file (although ${left} exists)`,
    REJOIN_ADVICE,
  );
}

/**
 * Reads every table file once and throws `StoreDamaged` on failure. LevelDB memory-maps tables, so an unreadable block
 * would otherwise kill the process with SIGBUS.
 */
async function checkReadable(dir: string): Promise<void> {
  const buffer = Buffer.allocUnsafe(READ_BYTES);
  for (const name of await readdir(dir)) {
    if (!/^\d+\.(?:ldb|sst)$/.test(name)) continue;
    try {
      await using file = await open(join(dir, name), "r");
      while ((await file.read(buffer, 0, READ_BYTES, null)).bytesRead > 0);
    } catch (error) {
      const code = errorCode(error);
      if (code === "ENOENT") continue;
      if (code === "EACCES" || code === "EPERM") throw error;
      throw new StoreDamaged(`the file ${join(dir, name)} cannot be read (${code})`, REJOIN_ADVICE);
    }
  }
}

/** Translates a failure to open LevelDB. Level hides the reason in `cause.code` of a general error. */
function openError(dir: string, error: unknown): Error {
  const cause = error instanceof Error ? (error.cause as (Error & { code?: string }) | undefined) : undefined;
  if (cause?.code === "LEVEL_LOCKED") {
    return new AppError("path_error", { path: dir, cause: "another agent is using this data directory" });
  }
  if (cause?.code === "LEVEL_CORRUPTION") {
    return new StoreDamaged(`the registry store in ${dir} is damaged (${cause.message})`, REJOIN_ADVICE);
  }
  return new AppError("path_error", { path: dir, cause: cause?.message ?? String(error) });
}
