import { Value } from "typebox/value";

import type { DumpTransfer } from "#agent/databases/backups/dump-transfer.ts";
import type { Reinitializer } from "#agent/databases/data/replica-reinitializer.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { HostTask } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { assignmentOf } from "#shared/databases/ha/desired-replication-role.ts";
import { canStoreLocale } from "#shared/databases/level-6/locale-support.ts";
import { ImportParams } from "#shared/databases/plans/import-sql-dump.ts";
import { ENGINE_CALL_MS, ENGINE_LEASE_MS } from "#shared/lib/limits.ts";
import type { EngineReport } from "#shared/model/engine-status.ts";
import { DEFAULT_LOCALE } from "#shared/model/locales.ts";
import { optionsOfStorage } from "#shared/model/storage-fields.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { databaseOfReplica } from "#shared/registry/queries/databases.ts";
import { awaitOthers, type ReadinessParts } from "./await-ready.ts";
import { commitPatch } from "./commit-change.ts";
import { serverToCopy } from "./server-to-copy.ts";

const POLL_MS = 200;
const SPACE_CHECK_MS = 1000;

interface Parts extends ReadinessParts {
  readonly uuid: string;
  readonly workDir: string;
  readonly clock: Clock;
  readonly registry: Pick<Registry, "state" | "readBarrier" | "submit">;
  readonly reinitializer: Pick<Reinitializer, "requireSpaceFor">;
  readonly openLogins: DecryptLogins;
  readonly secrets: Pick<Secrets, "open">;
  readonly dumps: Pick<DumpTransfer, "read" | "offer">;
  readonly report: () => Promise<EngineReport | null>;
}

/** Loads an uploaded dump, or a copy of a running server, on the primary. */
export function importSqlDump(task: HostTask, parts: Parts): Promise<null> {
  const { job, params, appendLog } = task;
  const { source } = Value.Parse(ImportParams, params);
  return refusingOnError("import the data", task.signal, async () => {
    const { driver, target } = await awaitPrimary(task, parts);
    const { locale } = await inScratch(task, parts, "muster-import", async (scratch, signal) => {
      const from =
        "checksum" in source
          ? { content: parts.dumps.read(source, signal) }
          : await serverToCopy(source.encrypted_url, parts);
      try {
        return await driver.load({
          clock: parts.clock,
          job,
          source: from,
          target,
          scratch,
          signal,
          appendLog,
        });
      } finally {
        if ("content" in from) await from.content.return(null);
      }
    });
    await recordLocale(task, parts, locale);
    for (const fault of await awaitOthers(parts.uuid, task, parts))
      appendLog(`The data is loaded, but ${fault}.`);
    return null;
  });
}

/** Stores a dump of the primary for download. A standby would cancel the dump's long queries. */
export function exportSqlDump(task: HostTask, parts: Parts): Promise<{ readonly checksum: string }> {
  return refusingOnError("export the database", task.signal, async () => {
    const { driver, target } = await awaitPrimary(task, parts);
    return inScratch(task, parts, "muster-export", async (scratch, signal) => {
      const file = await driver.save({
        clock: parts.clock,
        target,
        scratch,
        signal,
        appendLog: task.appendLog,
      });
      return { checksum: await parts.dumps.offer(file, signal) };
    });
  });
}

/** Makes an imported locale the database's field, which manifests and backups then have. */
async function recordLocale(task: HostTask, { registry, uuid }: Parts, locale: string): Promise<void> {
  const database = databaseOfReplica(registry.state, uuid);
  if (database === undefined || database.storage.locale !== undefined || locale === DEFAULT_LOCALE) return;
  if (canStoreLocale(registry.state))
    await commitPatch(registry, task, { uuid: database.id, options: optionsOfStorage({ locale }) });
}

async function awaitPrimary(
  { signal }: HostTask,
  { uuid, kind, registry, clock, openLogins, report, workDir }: Parts,
) {
  const driver = DRIVERS[kind].sqlDumps;
  if (driver === null) throw new Error(`${kind} has no SQL dumps`);
  await registry.readBarrier({ timeoutMs: ENGINE_LEASE_MS, signal });
  for (const startMs = clock.monotonicMs(); (await report())?.takesWrites !== true;) {
    if (clock.monotonicMs() - startMs > ENGINE_CALL_MS)
      throw new Error("its primary has changed, or accepts no writes; try again");
    await clock.sleep(POLL_MS, signal);
  }
  const {
    user: login,
    replicaSet,
    cfg = {},
  } = assignmentOf(registry.state, uuid, openLogins)?.desiredState(uuid) ?? {};
  if (!login || !replicaSet) throw new Error("the database has no login for the application");
  const requiresTls = databaseOfReplica(registry.state, uuid)?.tls === "required";
  return { driver, target: { address: replicaSet.master.address, workDir, cfg, login, requiresTls } };
}

/** Lends `work` a private directory. Its signal also fires before the disk is full, as no size is known in advance. */
async function inScratch<T>(
  task: HostTask,
  { reinitializer, clock, workDir }: Parts,
  name: "muster-import" | "muster-export",
  work: (scratch: string, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const ended = new AbortController();
  const signal = AbortSignal.any([task.signal, ended.signal]);
  const watchSpace = async (): Promise<never> => {
    for (; ; await clock.sleep(SPACE_CHECK_MS, signal)) await reinitializer.requireSpaceFor(0);
  };
  const directory = new WorkloadPath(workDir).below(name);
  const scratch = await directory.makePrivate();
  watchSpace().catch((error: unknown) => ended.abort(error));
  try {
    return await work(scratch, signal);
  } catch (error) {
    signal.throwIfAborted();
    throw error;
  } finally {
    ended.abort();
    await directory.remove();
  }
}
