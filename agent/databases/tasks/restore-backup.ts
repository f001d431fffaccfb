// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { open } from "node:fs/promises";
import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import { ENCRYPTED_VERSION } from "#shared/model/stored-backups.ts";
import type { EngineRelease, EngineReport } from "#shared/model/engine-status.ts";
import { appliedConfiguration, appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { settingDifferences, settingsOf } from "#shared/databases/settings-recorded-in-backups.ts";
import {
  releaseOfBackup,
  whyNotRestorable,
  whyTooLarge,
  whyUnreadable,
} from "#shared/databases/backup-policy.ts";
import {
  COPY_MS_MAX,
  type DumpLocation,
  type RestoreParams,
} from "#shared/databases/plans/backup-restore-reinitialize.ts";
import { decrypt, readKeys } from "#agent/lib/backup-store/encryption.ts";
import { fetchBackup, fetchManifest } from "#agent/lib/backup-store/download.ts";
import { memoryBytesToLoad, verifyDump } from "#agent/databases/backups/verify-dump.ts";
import type { BackupSource } from "#agent/lib/backup-store/store-interface.ts";
import { DRIVERS, importDriverOf } from "#agent/databases/engines/supported-engines.ts";
import type { DataFiles } from "#agent/databases/engines/data-files.ts";
import type { DatabaseLoop } from "#agent/databases/ha/database-loop.ts";
import type { PeerDatabases } from "#agent/databases/ha/peer-status.ts";
import { RESTORE_REASON, type Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { DumpTransfer } from "#agent/databases/backups/dump-transfer.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";
import { hostnameOfNode } from "#shared/registry/queries/databases.ts";
import type { HostedEngine } from "#agent/databases/engines/engine-hosting-interface.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { replayLog } from "#agent/databases/backups/replay-log.ts";
import type { ArchiveDriver } from "#agent/databases/engines/archive-interface.ts";

const POLL_INTERVAL_MS = 500;
const QUERY_MS_MAX = 30_000;
/** After a failover, the replica that has loaded the backup may first have to sync. */
const QUERY_AFTER_FAILOVER_MS_MAX = 600_000;
const VERIFY_DIRECTORY = "open";
const IMPORTED_FILE = "dump.rdb";
const SPACE_CHECK_BYTES = 32 * 2 ** 20;

export interface RestoreSources {
  /** Reads backups from the source host that the restore task names. */
  readonly source: BackupSource;
  readonly encryptionKeyFile: string | undefined;
  /** Stores the log of a primary with a continuous archive, if it can. */
  readonly flushLog: () => Promise<unknown>;
  readonly dumps: Pick<DumpTransfer, "read">;
}

/** Files in the staging directory, and the settings of the database that they are from. */
interface Fetched {
  readonly directory: string;
  readonly files: readonly string[];
  readonly memoryBytes: number;
  readonly backup?: DatabaseBackup;
}

export interface RestoreDeps extends RestoreSources {
  readonly neighbours: Pick<PeerDatabases, "statusOf">;
  readonly openLogins: DecryptLogins;
}

interface Parts extends RestoreDeps {
  readonly uuid: string;
  readonly kind: EngineKind;
  readonly registry: Pick<Registry, "state" | "submit" | "readBarrier">;
  readonly clock: Clock;
  readonly loop: Pick<DatabaseLoop, "error">;
  readonly reinitializer: Pick<Reinitializer, "staged" | "copies" | "requireSpaceFor" | "isManaged">;
  readonly archive: ArchiveDriver | undefined;
  readonly queryAs: HostedEngine["queryAs"];
  readonly data: () => Promise<DataFiles>;
  readonly report: () => Promise<EngineReport | null>;
  readonly installed: () => Promise<string | null>;
}

/**
 * Restores a replica set from a backup, on one of its nodes. The files are first downloaded and verified, which can
 * fail without changing anything. The restore is then recorded in the registry, and completes even across agent or host
 * restarts.
 */
export async function runRestoreTask(task: HostTask, parts: Parts): Promise<object> {
  const { job, params, signal, appendLog } = task;
  const { registry, clock, uuid, reinitializer, report } = parts;
  const { backup: id } = params as RestoreParams;
  const refused = (reason: string) => new AppError("change_refused", { what: `restore ${id}`, reason });
  // A previous run of this agent may have submitted the restore already.
  await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
  const { uuid: replicaset, source } = appliedSetOf(registry.state, uuid) ?? {};
  if (source !== undefined) throw refused(`the database follows ${source}; cut over first`);
  if (replicaset === undefined) throw refused("the database is not in a replica set of the applied topology");
  const restore = () => registry.state.masters.get(replicaset)?.restore;
  if (restore()?.job !== job) {
    await stageBackup(task, replicaset, parts).catch(async (error: unknown) => {
      await reinitializer.staged.remove().catch(() => {});
      signal.throwIfAborted();
      if (error instanceof AppError) throw error;
      throw refused(errorMessage(error));
    });
    // A later restore can then return to the time just before this one.
    await parts.flushLog();
    appendLog("The backup is verified. Replacing the database's data with it.");
    // The command stays pending through an election. If it could commit later, no rerun may touch the staged files.
    const { result } = await registry.submit(
      { type: "master.restore", replicaset, node: uuid, job },
      { by: "agent", timeoutMs: COPY_MS_MAX, signal },
    );
    // A previous run's command may have come first.
    if (!result.ok && restore()?.job !== job) {
      await reinitializer.staged.remove();
      throw AppError.of(result.refusal);
    }
  }
  // A cancellation, a timeout or a later step's failure cannot undo the restore, so the job's log says that it happened.
  appendLog("The restore is committed: the database gets the backup's data, however this job ends.");
  for (;;) {
    const now = restore();
    if (now?.job !== job) throw refused("a later restore of this replica set superseded this one");
    if (now.awaited !== true && (await report().catch(() => null))?.takesWrites === true) break;
    // After an early failover, another replica serves the restored data.
    const { writer } = registry.state.masters.get(replicaset) ?? {};
    if (writer !== undefined && writer.node !== uuid && writer.term > now.index) break;
    await clock.sleep(POLL_INTERVAL_MS, signal);
  }
  const copy = reinitializer.copies.findLast(({ reason }) => reason === RESTORE_REASON) ?? null;
  if (copy !== null) appendLog(`The replica's previous data is retained in ${copy.path}.`);
  await requireUsable(task, parts);
  return { backup: id, copy: copy?.path ?? null };
}

/** Rejects unless the application's login can query the restored data. The agent may have yet to give it its password. */
async function requireUsable({ params, signal, appendLog }: HostTask, parts: Parts): Promise<void> {
  const { registry, clock, uuid, openLogins, queryAs, report } = parts;
  const { user: login, replicaSet } =
    assignmentOf(registry.state, uuid, openLogins)?.desiredState(uuid) ?? {};
  if (!login) return;
  for (const startMs = clock.monotonicMs(); ; await clock.sleep(POLL_INTERVAL_MS, signal)) {
    try {
      await queryAs(login, { usesTls: replicaSet?.tls !== undefined });
      return appendLog(`The login ${login.name} has queried the restored data.`);
    } catch (error) {
      const isPrimary = (await report().catch(() => null))?.takesWrites === true;
      if (clock.monotonicMs() - startMs < (isPrimary ? QUERY_MS_MAX : QUERY_AFTER_FAILOVER_MS_MAX)) continue;
      throw new AppError("change_refused", {
        what: `confirm the restore of ${(params as RestoreParams).backup}`,
        reason: `the data is replaced, but the login ${login.name} cannot query it: ${errorMessage(error)}; if that lasts, restore another backup or an earlier time`,
      });
    }
  }
}

/** Downloads, verifies and stages a backup. Rejects, leaving the data unchanged, if it cannot be restored here. */
async function stageBackup(task: HostTask, replicaset: string, parts: Parts): Promise<void> {
  const { job, params, signal, appendLog } = task;
  const { uuid, kind, registry, reinitializer, data, archive } = parts;
  const { dump: location } = params as RestoreParams;
  if (!reinitializer.isManaged)
    throw new Error(
      "muster does not manage this replica's process and cannot replace its files; specify another replica",
    );
  const { dump, whyNotReplaceable = dump?.obstacle ?? null } = await data();
  if (whyNotReplaceable !== null) throw new Error(whyNotReplaceable);
  const cfg = appliedConfiguration(registry.state)?.nodes.find((node) => node.uuid === uuid)?.cfg ?? {};
  // First free the disk space used by an earlier restore attempt.
  await reinitializer.staged.remove();
  const { directory, files, memoryBytes, backup } =
    location === undefined
      ? await fetchStored(task, cfg, parts)
      : await fetchDump(location, signal, cfg, parts);
  const [file = ""] = files;
  const staged = new WorkloadPath(directory);
  const { imports } = DRIVERS[kind];
  const format =
    imports === null
      ? backup && releaseOfBackup(backup)
      : (await imports.describeDump(staged.below(file)))?.format;
  await requireReadable(format ?? null, parts);
  if (archive !== undefined && backup !== undefined)
    await replayLog(task, backup, directory, { ...parts, archive });
  else {
    const scratch = join(directory, "..", VERIFY_DIRECTORY);
    await verifyDump({ engine: kind, directory, files, memoryBytes, cfg }, { scratch, signal });
    const loaded = { directory, files, memoryBytes: memoryBytesToLoad(memoryBytes), signal };
    await DRIVERS[kind].rewriteIdentity(loaded, { uuid, replicaset });
  }
  if (dump !== undefined && file !== dump.name) await staged.below(file).moveTo(staged.below(dump.name));
  await reinitializer.staged.finish(job);
  const settings = settingsOf(registry.state, uuid, kind);
  if (settings === null || backup === undefined) return;
  for (const line of settingDifferences(backup.settings, settings)) appendLog(line);
}

/** Rejects unless every responding replica can read the restored data. */
async function requireReadable(format: EngineRelease | null, parts: Parts): Promise<void> {
  const { uuid, kind, registry, neighbours, report, installed } = parts;
  const hostOf = (node: string): string => hostnameOfNode(registry.state, node);
  const check = (
    subject: string,
    written: EngineRelease | null,
    node: string,
    release: EngineRelease | null,
  ): void => {
    const name = `the replica on ${hostOf(node)}`;
    const reason =
      written && release && whyUnreadable(kind, { subject, release: written }, { name, release });
    if (reason !== null) throw new Error(reason);
  };
  const own = releaseAfterRestart(await report(), await installed());
  check("it", format, uuid, own);
  for (const { uuid: node, off } of appliedSetOf(registry.state, uuid)?.nodes ?? []) {
    if (off || node === uuid) continue;
    const status = await neighbours.statusOf(node);
    const release = releaseAfterRestart(status?.report ?? null, status?.installed);
    check("it", format, node, release);
    if (ENGINES[kind].replicatesInOwnFormat) check(`data restored on ${hostOf(uuid)}`, own, node, release);
  }
}

/** A restore restarts the replicas, which then run the installed version. */
function releaseAfterRestart(running: EngineRelease | null, installed?: string | null): EngineRelease | null {
  return running && { ...running, version: installed ?? running.version };
}

async function fetchStored(
  { params, signal, appendLog }: HostTask,
  cfg: RegisteredNode["cfg"],
  { kind, source, reinitializer, report, encryptionKeyFile }: Parts,
): Promise<Fetched> {
  const { backup: id, authenticated } = params as RestoreParams;
  const requested = { id, authenticated, keyFile: encryptionKeyFile };
  const backup = await fetchManifest(DATABASE_BACKUPS, source, requested, signal);
  const incompatibility = whyNotRestorable(backup, { engine: kind, release: await report(), cfg });
  if (incompatibility !== null) throw new Error(incompatibility);
  const keys = backup.version === ENCRYPTED_VERSION ? await readKeys(encryptionKeyFile) : null;
  await reinitializer.requireSpaceFor(backup.bytes * (keys === null ? 1 : 2));
  const directory = await reinitializer.staged.begin();
  appendLog(`Fetching the files of backup ${id}.`);
  await fetchBackup(source, backup, directory, signal);
  const files =
    keys === null ? backup.files.map(({ name }) => name) : await decrypt(backup, { keys, directory }, signal);
  return { directory, files, memoryBytes: backup.memoryBytes, backup };
}

async function fetchDump(
  location: DumpLocation,
  signal: AbortSignal,
  cfg: RegisteredNode["cfg"],
  { kind, dumps, reinitializer }: Parts,
): Promise<Fetched> {
  const { describeDump } = importDriverOf(kind);
  const directory = await reinitializer.staged.begin();
  const path = new WorkloadPath(directory).below(IMPORTED_FILE);
  await using file = await open(path.text, "wx", 0o600);
  const whyUnfit = (memoryBytes: number) => whyTooLarge(memoryBytes, { engine: kind, cfg }, "the file");
  let [bytes, checkedBytes] = [0, 0];
  for await (const chunk of dumps.read(location, signal)) {
    // The size of a compressed file's content is not known in advance.
    if (bytes >= checkedBytes) await reinitializer.requireSpaceFor((checkedBytes += SPACE_CHECK_BYTES));
    await file.writeFile(chunk);
    bytes += chunk.length;
    if (whyUnfit(bytes) !== null) break;
  }
  const recorded = await describeDump(path);
  if (recorded === null) throw new Error("it is not an RDB file; create one with `redis-cli --rdb dump.rdb`");
  const memoryBytes = Math.max(recorded.memoryBytes, bytes);
  const incompatibility = whyUnfit(memoryBytes);
  if (incompatibility !== null) throw new Error(incompatibility);
  return { directory, files: [IMPORTED_FILE], memoryBytes };
}
