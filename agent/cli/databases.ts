import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { BackupList, DatabaseList, type LateSet } from "#shared/contract/databases.ts";
import { epochMs, isoSeconds } from "#shared/lib/time.ts";
import { visible } from "#shared/lib/visible.ts";
import { someOf } from "#shared/lib/wording.ts";

import { demand, NoAnswer, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { accessTo, databaseSetCommands } from "./database-sets.ts";
import { orderedJob } from "./jobs.ts";
import { reviewLosses } from "./losses.ts";
import { bytes, table } from "./print.ts";
import { findRegistered, listNodes, NODE } from "./nodes.ts";

const PATH = "/muster/v1/databases";
const ANY = `what applications call it, or for one of its copies ${NODE}`;

/** Registers `muster databases` and its subcommands. Commands that make changes wait for completion. */
export function databaseCommands(program: Command): void {
  const databases = program
    .command("databases")
    .description("list the databases of all hosts, and care for their data");

  connecting(
    databases
      .command("list", { isDefault: true })
      .description("list the databases, and what their operator should know"),
  ).action(async (options: Connection) => {
    const found = await listDatabases(await targetOf(options));
    print(options, found, () => databasesTable(found));
  });

  connecting(
    databases.command("backups").description("list the backups of the data, and where there is none in time"),
  ).action(async (options: Connection) => {
    const target = await targetOf(options);
    const found = await listBackups(target);
    print(options, found, () => backupsTable(found));
  });

  connecting(
    databases.command("backup").description("back up the data of a database, at a replica if there is one"),
  )
    .argument("<name>", ANY)
    .action(async (text: string, options: Connection) => {
      const target = await targetOf(options);
      const { uuid, name } = await meant(target, text);
      const path = `${PATH}/${encodeURIComponent(uuid)}/backup`;
      const job = await orderedJob(target, "POST", path);
      const [{ id: backup = "" } = {}] = (job.operations[0]?.result ?? []) as readonly { id?: string }[];
      print(options, job, () => `the data of ${visible(name)} is backed up as ${visible(backup)}`);
    });

  connecting(
    databases
      .command("restore")
      .description(
        "give the data of a backup to a database and its whole set, each of which keeps what it has",
      ),
  )
    .argument("<name>", `${ANY}: that takes the writes then, and the others get the data from it`)
    .argument("[backup]", "as muster databases backups lists it; the newest of its set when left out")
    .option("--force", "do it: without this, it is only told what would be done")
    .action(async (text: string, id: string | undefined, options: Connection & { readonly force?: true }) => {
      const target = await targetOf(options);
      const { uuid, name, isSet } = await meant(target, text);
      const { databases: known } = await listDatabases(target);
      const database = known.find((one) => (isSet ? one.replicaset : one.uuid) === uuid);
      if (database === undefined || database.replicaset === null)
        throw new NoAnswer(
          `${name} is in no applied replica set; muster replicasets create ${name} and muster version apply make one`,
        );
      const set = known.filter((one) => one.replicaset === database.replicaset);
      const listed = await listBackups(target);
      const backup = chosenBackup(listed, id, database);
      const doubts = id === undefined ? unreachedIn(listed) : [];
      const from = `the backup ${backup.id}, of ${isoSeconds(epochMs(backup.at_ms))}`;
      const path = `${PATH}/${encodeURIComponent(uuid)}/restore`;
      const body = { backup: backup.id };
      if (
        !(await reviewLosses(target, options, {
          method: "POST",
          path,
          body,
          force: options.force ?? options.yes,
          notes: doubts,
        }))
      )
        throw new NoAnswer(
          [
            ...doubts,
            `${isSet ? name : set.map((one) => one.name).join(", ")} would get the data of ${from}, and lose all later writes but for a copy that each keeps; --force does it`,
          ].join("; "),
        );
      const job = await orderedJob(target, "POST", path, body);
      const lines = [
        `${name} takes writes with the data of ${from}`,
        ...doubts,
        ...job.log.map((line) => line.text),
      ];
      print(options, job, () => lines.map(visible).join("\n"));
    });

  connecting(
    databases
      .command("renew")
      .description("make a database anew with the data of its master, and keep a copy of what it has"),
  )
    .argument("<node>", NODE)
    .option("--discard", "keep no copy")
    .action(async (text: string, options: Connection & { readonly discard?: true }) => {
      const target = await targetOf(options);
      const { uuid, name } = findRegistered(await listNodes(target), text);
      const path = `${PATH}/${encodeURIComponent(uuid)}/renew`;
      const body = { keep_copy: options.discard !== true };
      await reviewLosses(target, options, { method: "POST", path, body });
      const job = await orderedJob(target, "POST", path, body);
      const lines = [`${name} has the data of its master`, ...job.log.map((line) => line.text)];
      print(options, job, () => lines.map(visible).join("\n"));
    });

  databaseSetCommands(databases);
}

/** Resolves a name to a whole database or to one of its nodes. Rejects with `NoAnswer` if neither exists. */
async function meant(
  target: Target,
  text: string,
): Promise<{ readonly uuid: string; readonly name: string; readonly isSet: boolean }> {
  const set = await accessTo(target, text).catch((error: unknown) => {
    if (error instanceof NoAnswer) return null;
    throw error;
  });
  if (set !== null && (set.name === text || set.replicaset === text))
    return { uuid: set.replicaset, name: set.name, isSet: true };
  const { uuid, name } = findRegistered(await listNodes(target), text);
  return { uuid, name, isSet: false };
}

export function listDatabases(target: Target): Promise<DatabaseList> {
  return demand(target, "GET", PATH, (said) => checked(DatabaseList, said));
}

function listBackups(target: Target): Promise<BackupList> {
  return demand(target, "GET", `${PATH}/backups`, (said) => checked(BackupList, said));
}

/** Describes a replica set's overdue backup and how to retry it. */
export function lateText({ replicaset, name, nodes = [], newest_ms: newest, error }: LateSet): string {
  const [node = replicaset] = name === undefined ? nodes : [name];
  const last = newest === null ? "has no backup" : `was backed up on ${isoSeconds(epochMs(newest))} last`;
  const reason = error === null ? "" : `: ${error}`;
  return visible(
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
    [error, warning].flatMap((text) => (text === null ? [] : [visible(`${name}: ${text}`)])),
  );
  const missing = late.map((set) => `LATE  ${lateText(set)}`);
  const head = ["DATABASE", "HOST", "ENGINE", "ROLE", "DATA", "REPLICASET"];
  return [table(head, rows), ...notes, ...missing].join("\n");
}

/**
 * Returns the backup with this id, or the replica set's newest if no id is given. Throws `NoAnswer` if there is none.
 */
function chosenBackup(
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
  throw new NoAnswer(
    [what, ...unreachedIn(listed), "muster databases backups lists what the hosts can reach"].join("; "),
  );
}

/** Returns a warning if the backup list may be incomplete because hosts were unreachable. */
function unreachedIn({ not_reached: hosts = [] }: BackupList): string[] {
  return hosts.length === 0
    ? []
    : [`no answer from ${someOf(hosts)}: backups that lie only there are left out`];
}

function backupsTable(listed: BackupList): string {
  const { backups, late } = listed;
  const rows = backups.map((one) => [
    one.id,
    one.called ?? one.replicaset,
    `${one.engine} ${one.engine_version}`,
    isoSeconds(epochMs(one.at_ms)),
    bytes(one.bytes),
    one.checked,
    one.found_at,
  ]);
  const missing = late.map((set) => `LATE  ${lateText(set)}`);
  const head = ["BACKUP", "REPLICASET", "ENGINE", "TIME", "SIZE", "CHECKED", "ON"];
  const doubts = unreachedIn(listed).map(visible);
  const none = doubts.length === 0 ? "there is no backup yet" : "the hosts that answer have no backup";
  const known = rows.length === 0 ? `${none}; muster databases backup NAME makes one` : table(head, rows);
  return [known, ...missing, ...doubts].join("\n");
}
