import { existsSync } from "node:fs";
import { dirname } from "node:path";

import type { Command } from "commander";

import { callApi, CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { downloadImageFile } from "#agent/cli/images/image-files.ts";
import { findNode, NODE_HELP } from "#agent/cli/orchestrator/database-nodes.ts";
import {
  formatOverdueBackup,
  tableWithNotes,
  unreachableHostWarnings,
} from "#agent/cli/output/format-backups.ts";
import { bytes, table, formatTime } from "#agent/cli/output/format-table.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { traitsOf, type BackupList, type DatabaseList } from "#shared/contract/databases.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { backupFromListing, restoreBodyOf } from "#shared/lib/backup-choice.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { fetchDatabaseAccess, isDumpFile, uploadDump } from "./database-client.ts";
import { databaseLifecycleCommands } from "./database-lifecycle.ts";
import { databaseLoginCommands } from "./database-logins.ts";
import { databasePsqlCommand } from "./database-psql.ts";
import { momentOption } from "./parse-moment.ts";

type Moment = number | "latest";

const DATABASE_OR_NODE_HELP = `database name, or one replica (${NODE_HELP})`;

export function databaseCommands(program: Command): void {
  const databases = program.command("databases").description("create and manage replicated databases");

  defaultCommand(databases, "list", "list the databases with their errors and warnings").action(
    fetchAndPrint(listDatabases, databasesTable),
  );

  clientCommand(databases, "backups", "list database backups and report overdue ones").action(
    fetchAndPrint(listBackups, backupsTable),
  );

  clientCommand(databases, "backup", "back up a database, from a non-primary replica if there is one")
    .argument("<name>", DATABASE_OR_NODE_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { uuid, name } = await resolveDatabaseOrNode(target, text);
      const job = await runJob(target, nativeRequest("POST /databases/:node/backup", { node: uuid }));
      const [{ id: backup = "" } = {}] = (job.operations[0]?.result ?? []) as readonly { id?: string }[];
      print(options, job, () => `backed up ${escapeControls(name)} as ${escapeControls(backup)}`);
    });

  clientCommand(
    databases,
    "export",
    "save a database's current data as an RDB file, or as an archive for pg_restore",
  )
    .argument("<name>", DATABASE_OR_NODE_HELP)
    .argument("<file>", "the file to create")
    .action(async (text: string, file: string, options: ConnectionOptions) => {
      if (existsSync(file)) throw new CliError(`${file} already exists`);
      if (!existsSync(dirname(file))) throw new CliError(`the directory ${dirname(file)} does not exist`);
      const target = { ...(await targetOf(options)), waitsForJobs: true };
      const { uuid, name } = await resolveDatabaseOrNode(target, text);
      const job = await runJob(target, nativeRequest("POST /databases/:node/export", { node: uuid }));
      const [{ checksum = "" } = {}] = (job.operations[0]?.result ?? []) as readonly { checksum?: string }[];
      await downloadImageFile(target, checksum, file);
      const notes = job.log.map((line) => line.text);
      print(options, { file, sha256: checksum, ...(notes.length > 0 && { notes }) }, () =>
        [...notes, `exported ${name} to ${file}`].map(escapeControls).join("\n"),
      );
    });

  clientCommand(
    databases,
    "restore",
    "restore a backup to all replicas of a database; the replaced data is retained on disk",
  )
    .argument(
      "<name>",
      `${DATABASE_OR_NODE_HELP}; if you name a replica, it becomes the primary and the others resync from it`,
    )
    .argument(
      "[backup]",
      "backup ID from `muster databases backups`, an RDB file, or a pg_dump file for a PostgreSQL without tables (default: the database's latest backup)",
    )
    .addOption(momentOption())
    .option("--force", "confirm the operation without a prompt")
    .action(
      async (text: string, id: string | undefined, options: ForceOptions & { readonly at?: Moment }) => {
        const target = await targetOf(options);
        const { uuid, name, isSet } = await resolveDatabaseOrNode(target, text);
        const { databases: known } = await listDatabases(target);
        const replicaset = isSet ? uuid : (known.find((one) => one.uuid === uuid)?.replicaset ?? null);
        if (replicaset === null)
          throw new CliError(
            `${name} is not in a replica set of the applied topology; run \`muster replicasets create ${name}\`, then \`muster topology apply\``,
          );
        const set = known.filter((one) => one.replicaset === replicaset);
        const { body, from, warnings } = await dataToRestore(target, id, {
          name,
          replicaset,
          at: options.at,
        });
        const request = nativeRequest("POST /databases/:node/restore", { node: uuid, body });
        // An engine without RDB files loads a file only into an empty database, so nothing needs confirming.
        const isImport = "file" in body && traitsOf(set[0]?.engine)?.hasRdbFormat === false;
        const force = options.force ?? options.yes ?? (isImport || undefined);
        if (!(await reviewLosses(target, options, { ...request, force, notes: warnings })))
          throw new CliError(
            [
              ...warnings,
              `this would restore ${isSet ? name : set.map((one) => one.name).join(", ")} from ${from} and roll back all later writes; each replica would retain its previous data on disk; use --force to confirm`,
            ].join("; "),
          );
        const job = await runJob(target, request);
        const lines = [
          ...job.log.map((line) => line.text),
          `${name} was restored from ${from} and accepts writes`,
          ...warnings,
        ];
        print(options, job, () => lines.map(escapeControls).join("\n"));
      },
    );

  clientCommand(databases, "resync", "resync a replica from its primary, retaining its previous data on disk")
    .argument("<node>", NODE_HELP)
    .option("--discard", "do not retain the replica's previous data")
    .action(async (text: string, options: ConnectionOptions & { readonly discard?: true }) => {
      const target = await targetOf(options);
      const { uuid, name } = await findReplica(target, text);
      const body = { keep_copy: options.discard !== true };
      const request = nativeRequest("POST /databases/:node/renew", { node: uuid, body });
      await reviewLosses(target, options, request);
      const job = await runJob(target, request);
      const lines = [...job.log.map((line) => line.text), `resynced ${name}`];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  databaseLifecycleCommands(databases);
  databaseLoginCommands(databases);
  databasePsqlCommand(databases);
}

async function resolveDatabaseOrNode(
  target: Target,
  text: string,
): Promise<{ readonly uuid: string; readonly name: string; readonly isSet: boolean }> {
  const set = await fetchDatabaseAccess(target, text).catch((error: unknown) => {
    if (error instanceof CliError) return null;
    throw error;
  });
  if (set !== null && (set.name === text || set.replicaset === text))
    return { uuid: set.replicaset, name: set.name, isSet: true };
  return { ...(await findReplica(target, text)), isSet: false };
}

/** A renamed database's replicas keep their former name. It finds them only until another database has it. */
async function findReplica(
  target: Target,
  text: string,
): Promise<{ readonly uuid: string; readonly name: string }> {
  const { databases } = await listDatabases(target);
  const replicas = databases.map(({ uuid, host, name, called }) => {
    const usesCurrentName = text.split(":").at(-1) === called || databases.some((one) => one.called === name);
    return { uuid, hostname: host, name: called && usesCurrentName ? called : name };
  });
  const { uuid, name } = findNode(replicas, text);
  return { uuid, name };
}

export function listDatabases(target: Target): Promise<DatabaseList> {
  return callApi(target, "GET /databases");
}

function listBackups(target: Target): Promise<BackupList> {
  return callApi(target, "GET /databases/backups");
}

function databasesTable({ databases, late }: DatabaseList): string {
  if (databases.length === 0) return "no databases; create one with `muster databases create NAME`";
  const roleOf = ({ replicaset, takes_writes: writes }: DatabaseList["databases"][number]): string => {
    if (writes === null) return "unreachable";
    if (replicaset === null) return "standalone";
    return writes ? "primary" : "replica";
  };
  const rows = databases.map((one) => [
    one.name,
    one.host,
    one.version === null ? one.engine : `${one.engine} ${one.version.replace(/^tarantool /i, "")}`,
    roleOf(one),
    bytes(one.data_bytes),
    one.called ?? one.replicaset ?? "-",
  ]);
  const notes = databases.flatMap(({ name, error, warning }) =>
    [error, warning].flatMap((text) => (text === null ? [] : [escapeControls(`${name}: ${text}`)])),
  );
  const missing = late.map((set) => `LATE  ${formatOverdueBackup(set)}`);
  const head = ["DATABASE", "HOST", "ENGINE", "ROLE", "DATA", "REPLICASET"];
  return [table(head, rows), ...notes, ...missing].join("\n");
}

/** Finds the backup, or uploads the file, that the argument of `restore` names. */
async function dataToRestore(
  target: Target,
  text: string | undefined,
  {
    name,
    replicaset,
    at,
  }: { readonly name: string; readonly replicaset: string; readonly at: Moment | undefined },
) {
  if (typeof at === "number")
    return { body: { backup: text, at }, from: `its archive as of ${formatTime(at)}`, warnings: [] };
  if (text !== undefined && isDumpFile(text))
    return { body: { file: await uploadDump(target, text) }, from: text, warnings: [] };
  const listed = await listBackups(target);
  const { backup, warnings } = backupFromListing(
    listed.backups,
    text,
    (one) => one.replicaset === replicaset,
  );
  const unreached = unreachableHostWarnings(listed);
  if (backup === undefined) {
    const what =
      text === undefined ? `the replica set of ${name} has no backup` : `backup ${text} was not found`;
    const advice = "run `muster databases backups` to list the available backups";
    throw new CliError([what, ...warnings, ...unreached, advice].join("; "));
  }
  for (const warning of warnings) printError(`warning: ${warning}`);
  // A new backup has no log yet, but the restore first has the primary store it.
  if (text === undefined && traitsOf(backup.engine)?.hasDumps === false)
    return {
      body: { at: "latest" as const },
      from: `its archive (complete up to ${formatTime(backup.until_ms ?? backup.at_ms)} or later)`,
      warnings: unreached,
    };
  return {
    body: { ...restoreBodyOf(backup), at },
    from: `backup ${backup.id} (taken ${formatTime(backup.at_ms)})`,
    warnings: text === undefined ? unreached : [],
  };
}

function backupsTable(listed: BackupList): string {
  const { backups, late } = listed;
  const hasSpans = backups.some((one) => one.until_ms !== undefined);
  const rows = backups.map((one) => [
    one.id,
    one.called ?? one.replicaset,
    `${one.engine} ${one.engine_version}`,
    formatTime(one.at_ms),
    ...(hasSpans ? [formatTime(one.until_ms ?? null)] : []),
    bytes(one.bytes),
    one.checked,
    one.found_at,
  ]);
  const missing = late.map((set) => `LATE  ${formatOverdueBackup(set)}`);
  const head = [
    "BACKUP",
    "REPLICASET",
    "ENGINE",
    "TIME",
    ...(hasSpans ? ["UNTIL"] : []),
    "SIZE",
    "CHECKED",
    "HOST",
  ];
  const warnings = unreachableHostWarnings(listed).map(escapeControls);
  const none = warnings.length === 0 ? "no backups" : "no backups on the reachable hosts";
  const known =
    rows.length === 0
      ? `${none}; create one with \`muster databases backup NAME\``
      : tableWithNotes(head, rows, backups);
  return [known, ...missing, ...warnings].join("\n");
}
