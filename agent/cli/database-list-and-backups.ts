import type { Command } from "commander";

import { BackupList, DatabaseList, type OverdueBackupSet } from "#shared/contract/databases.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

import { callAndParse, CliError, parserOf, type Target } from "./api-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { fetchDatabaseAccess, databaseLifecycleCommands } from "./database-lifecycle.ts";
import { runJob } from "./jobs.ts";
import { reviewLosses } from "./confirm-data-loss.ts";
import { bytes, table, formatTime } from "./format-table.ts";
import { findRegistered, listNodes, NODE_HELP } from "./database-nodes.ts";

const PATH = "/muster/v1/databases";
const DATABASE_OR_NODE_HELP = `what applications call it, or for one of its copies ${NODE_HELP}`;

export function databaseCommands(program: Command): void {
  const databases = program
    .command("databases")
    .description("list the databases of all hosts, and care for their data");

  defaultCommand(databases, "list", "list the databases, and what their operator should know").action(
    fetchAndPrint(listDatabases, databasesTable),
  );

  clientCommand(databases, "backups", "list the backups of the data, and where there is none in time").action(
    fetchAndPrint(listBackups, backupsTable),
  );

  clientCommand(databases, "backup", "back up the data of a database, at a replica if there is one")
    .argument("<name>", DATABASE_OR_NODE_HELP)
    .action(async (text: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { uuid, name } = await resolveDatabaseOrNode(target, text);
      const path = `${PATH}/${encodeURIComponent(uuid)}/backup`;
      const job = await runJob(target, "POST", path);
      const [{ id: backup = "" } = {}] = (job.operations[0]?.result ?? []) as readonly { id?: string }[];
      print(
        options,
        job,
        () => `the data of ${escapeControls(name)} is backed up as ${escapeControls(backup)}`,
      );
    });

  clientCommand(
    databases,
    "restore",
    "give the data of a backup to a database and its whole set, each of which keeps what it has",
  )
    .argument(
      "<name>",
      `${DATABASE_OR_NODE_HELP}: that takes the writes then, and the others get the data from it`,
    )
    .argument("[backup]", "as muster databases backups lists it; the newest of its set when left out")
    .option("--force", "do it: without this, it is only told what would be done")
    .action(
      async (
        text: string,
        id: string | undefined,
        options: ConnectionOptions & { readonly force?: true },
      ) => {
        const target = await targetOf(options);
        const { uuid, name, isSet } = await resolveDatabaseOrNode(target, text);
        const { databases: known } = await listDatabases(target);
        const database = known.find((one) => (isSet ? one.replicaset : one.uuid) === uuid);
        if (database === undefined || database.replicaset === null)
          throw new CliError(
            `${name} is in no applied replica set; muster replicasets create ${name} and muster version apply make one`,
          );
        const set = known.filter((one) => one.replicaset === database.replicaset);
        const listed = await listBackups(target);
        const backup = selectBackup(listed, id, database);
        const warnings = id === undefined ? unreachableHostWarnings(listed) : [];
        const from = `the backup ${backup.id}, of ${formatTime(backup.at_ms)}`;
        const path = `${PATH}/${encodeURIComponent(uuid)}/restore`;
        const body = { backup: backup.id };
        const force = options.force ?? options.yes;
        if (!(await reviewLosses(target, options, { method: "POST", path, body, force, notes: warnings })))
          throw new CliError(
            [
              ...warnings,
              `${isSet ? name : set.map((one) => one.name).join(", ")} would get the data of ${from}, and lose all later writes but for a copy that each keeps; --force does it`,
            ].join("; "),
          );
        const job = await runJob(target, "POST", path, body);
        const lines = [
          `${name} takes writes with the data of ${from}`,
          ...warnings,
          ...job.log.map((line) => line.text),
        ];
        print(options, job, () => lines.map(escapeControls).join("\n"));
      },
    );

  clientCommand(
    databases,
    "renew",
    "make a database anew with the data of its master, and keep a copy of what it has",
  )
    .argument("<node>", NODE_HELP)
    .option("--discard", "keep no copy")
    .action(async (text: string, options: ConnectionOptions & { readonly discard?: true }) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      const path = `${PATH}/${encodeURIComponent(uuid)}/renew`;
      const body = { keep_copy: options.discard !== true };
      await reviewLosses(target, options, { method: "POST", path, body });
      const job = await runJob(target, "POST", path, body);
      const lines = [`${name} has the data of its master`, ...job.log.map((line) => line.text)];
      print(options, job, () => lines.map(escapeControls).join("\n"));
    });

  databaseLifecycleCommands(databases);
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
  const { uuid, name } = findRegistered(await listNodes(target), text);
  return { uuid, name, isSet: false };
}

export function listDatabases(target: Target): Promise<DatabaseList> {
  return callAndParse(target, "GET", PATH, parserOf(DatabaseList));
}

function listBackups(target: Target): Promise<BackupList> {
  return callAndParse(target, "GET", `${PATH}/backups`, parserOf(BackupList));
}

export function formatOverdueBackup(set: OverdueBackupSet): string {
  const { replicaset, name, nodes = [], newest_ms: newest, error } = set;
  const [node = replicaset] = name === undefined ? nodes : [name];
  const last = newest === null ? "has no backup" : `was backed up on ${formatTime(newest)} last`;
  const reason = error === null ? "" : `: ${error}`;
  return escapeControls(
    `the data of ${name ?? (nodes.join(", ") || replicaset)} ${last}${reason}; muster databases backup ${node} tries again`,
  );
}

function databasesTable({ databases, late }: DatabaseList): string {
  if (databases.length === 0) return "there is no database; muster databases create NAME makes one";
  const roleOf = ({ replicaset, takes_writes: writes }: DatabaseList["databases"][number]): string => {
    if (writes === null) return "unreachable";
    if (replicaset === null) return "in no set";
    return writes ? "master" : "replica";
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

function selectBackup(
  listed: BackupList,
  id: string | undefined,
  { name, replicaset }: DatabaseList["databases"][number],
): BackupList["backups"][number] {
  const { backups } = listed;
  const found =
    id === undefined
      ? backups.find((one) => one.replicaset === replicaset)
      : backups.find((one) => one.id === id);
  if (found !== undefined) return found;
  const what = id === undefined ? `the replica set of ${name} has no backup` : `there is no backup ${id}`;
  throw new CliError(
    [
      what,
      ...unreachableHostWarnings(listed),
      "muster databases backups lists what the hosts can reach",
    ].join("; "),
  );
}

function unreachableHostWarnings({ not_reached: hosts = [] }: BackupList): string[] {
  return hosts.length === 0
    ? []
    : [`no answer from ${formatNameList(hosts)}: backups that lie only there are left out`];
}

function backupsTable(listed: BackupList): string {
  const { backups, late } = listed;
  const rows = backups.map((one) => [
    one.id,
    one.called ?? one.replicaset,
    `${one.engine} ${one.engine_version}`,
    formatTime(one.at_ms),
    bytes(one.bytes),
    one.checked,
    one.found_at,
  ]);
  const missing = late.map((set) => `LATE  ${formatOverdueBackup(set)}`);
  const head = ["BACKUP", "REPLICASET", "ENGINE", "TIME", "SIZE", "CHECKED", "ON"];
  const warnings = unreachableHostWarnings(listed).map(escapeControls);
  const none = warnings.length === 0 ? "there is no backup yet" : "the hosts that answer have no backup";
  const known = rows.length === 0 ? `${none}; muster databases backup NAME makes one` : table(head, rows);
  return [known, ...missing, ...warnings].join("\n");
}
