import { once } from "node:events";
import { readdir, readFile, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { installationOf, type Installation } from "#agent/databases/engines/postgres/installations.ts";
import type { Settings } from "#shared/databases/engines/postgres/options.ts";
import {
  historyFileName,
  parseHistory,
  parseHistoryFileName,
} from "#shared/databases/engines/postgres/timelines.ts";
import { RECOVERY_REPOSITORY, type ArchiveWork } from "./archive-messages.ts";
import { findPgBackRest, repositoryOptions, runPgBackRest } from "./archive-pgbackrest.ts";
import { readSettings } from "./config-files.ts";
import { adoptHistory } from "./data-directory.ts";
import { ACCESS_FILE, DATA_DIRECTORY } from "./messages.ts";
import { errorIn, startProgram } from "./programs.ts";
import { recoveryTargetAt } from "./recovery-target.ts";

const POLL_MS = 100;
const OUTPUT_CHARS_MAX = 16 * 1024;

/** The server of a recovery accepts no connection, and runs nothing of the application's. */
const ISOLATED: Settings = {
  config_file: "/dev/null",
  ident_file: "/dev/null",
  listen_addresses: "",
  // A server must have one socket.
  unix_socket_directories: ".",
  hot_standby: "off",
  autovacuum: "off",
  max_logical_replication_workers: "0",
  shared_buffers: "64MB",
  max_wal_size: "256MB",
  recovery_target_action: "promote",
};

/**
 * Restores the agent's repository into `data` in a directory, and replays its WAL. The replay ends with a promotion, so that
 * no later start goes on into the WAL beyond the target. The registry's next timeline then descends from that one.
 */
export async function recover(
  { major, history, stop }: Extract<ArchiveWork, { type: "recover" }>,
  directory: string,
  signal: AbortSignal,
): Promise<void> {
  const installation = await installationOf(major);
  const data = join(directory, DATA_DIRECTORY);
  const lockDirectory = join(directory, "lock");
  const repository = { installation, path: RECOVERY_REPOSITORY, dataDirectory: data, lockDirectory, signal };
  await runPgBackRest(repository, "restore", "--type=none", `--spool-path=${resolve(lockDirectory)}`);
  await adoptHistory(history, { directory: data });
  await writeFile(join(data, "postgresql.auto.conf"), "");
  await writeFile(join(data, "recovery.signal"), "");
  await writeFile(join(directory, ACCESS_FILE), "local all all reject\n");
  const fetch = [
    await findPgBackRest(),
    ...repositoryOptions(resolve(RECOVERY_REPOSITORY)),
    `--pg1-path=${resolve(data)}`,
    "archive-get",
  ];
  const { max_prepared_transactions: preparedMax = "0" } = await readSettings();
  const settings = {
    ...ISOLATED,
    data_directory: resolve(data),
    hba_file: resolve(directory, ACCESS_FILE),
    max_prepared_transactions: preparedMax,
    restore_command: `${fetch.map(quoteInCommand).join(" ")} %f "%p"`,
    // The search for the latest timeline would end at the first number that is missing.
    recovery_target_timeline: history.ancestors.length === 0 ? "current" : String(history.timeline),
    ...("atMs" in stop &&
      (await recoveryTargetAt(stop.atMs, repository, { history, scratch: join(directory, "wal") }))),
  };
  await runUntilPromoted(installation, settings, signal);
  // PostgreSQL takes WAL that it cannot read for the end.
  if ("reachedLsn" in stop && (await endOfReplay(join(data, "pg_wal"))) < stop.reachedLsn)
    throw new Error("the archived WAL is damaged: its replay has ended early");
}

function quoteInCommand(word: string): string {
  return `'${word.replaceAll("'", String.raw`'\''`).replaceAll("%", "%%")}'`;
}

async function runUntilPromoted(installation: Installation, settings: Settings, signal: AbortSignal) {
  signal.throwIfAborted();
  const args = Object.entries(settings).flatMap(([name, value]) => ["-c", `${name}=${value}`]);
  const child = startProgram(installation, ["postgres", ...args], { stdio: ["ignore", "ignore", "pipe"] });
  let output = "";
  child.stderr
    ?.setEncoding("utf8")
    .on("data", (text: string) => (output = (output + text).slice(-OUTPUT_CHARS_MAX)));
  const end = (): void => void child.kill("SIGQUIT");
  signal.addEventListener("abort", end);
  const closed = once(child, "close").finally(() => signal.removeEventListener("abort", end));
  const pidFile = join(settings["data_directory"] ?? "", "postmaster.pid");
  let isPromoted = false;
  while (!isPromoted && (await Promise.race([closed, sleep(POLL_MS)])) === undefined)
    isPromoted = /^ready *$/m.test(await readFile(pidFile, "utf8").catch(() => ""));
  child.kill("SIGINT");
  const [code] = await closed;
  signal.throwIfAborted();
  if (!isPromoted || code !== 0) throw new Error(`PostgreSQL could not replay the WAL: ${errorIn(output)}`);
}

/** Returns the LSN at which the newest timeline begins. */
async function endOfReplay(wal: string): Promise<number> {
  const timeline = Math.max(...(await readdir(wal)).flatMap((name) => parseHistoryFileName(name) ?? []));
  const text = await readFile(join(wal, historyFileName(timeline)), "utf8");
  return parseHistory(timeline, text).ancestors.at(-1)?.endLsn ?? 0;
}
