import { once } from "node:events";
import { resolve } from "node:path";

import { Check } from "typebox/schema";

import type { Installation } from "#agent/databases/engines/postgres/installations.ts";
import { firstProgram } from "#agent/host/programs/find-program.ts";
import { parseLsn } from "#shared/databases/engines/postgres/timelines.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { DATA_DIRECTORY } from "./messages.ts";
import { startProgram } from "./programs.ts";

const OUTPUT_CHARS_MAX = 1024 * 1024;
/** pgBackRest's exit codes for an option that it lacks, and for a PostgreSQL that is newer than itself. */
const TOO_OLD_CODES = new Set([31, 46]);
/** The operator's timeouts are for applications. */
const SESSION_OPTIONS = "PGOPTIONS=-c statement_timeout=0 -c idle_session_timeout=0 -c lock_timeout=0";

/** A pgBackRest repository in the replica's directory, and the data that it is for. */
export interface Repository {
  readonly installation: Installation;
  readonly path: string;
  readonly dataDirectory: string;
  readonly lockDirectory: string;
  readonly signal: AbortSignal;
}

/** The options without which pgBackRest would use the host's configuration, and its directories. */
export function repositoryOptions(path: string): string[] {
  return ["--no-config", "--stanza=muster", `--repo1-path=${path}`, "--log-level-file=off"];
}

export async function findPgBackRest(): Promise<string> {
  const program = await firstProgram(["pgbackrest"]);
  if (program === null)
    throw new Error("there are no backups without pgBackRest; install the package pgbackrest on each host");
  return program.path;
}

const Backup = {
  type: "object",
  required: ["label", "archive", "lsn", "error"],
  properties: {
    label: { type: "string" },
    archive: { type: "object", required: ["stop"], properties: { stop: { type: "string" } } },
    lsn: { type: "object", required: ["stop"], properties: { stop: { type: "string" } } },
    error: { type: "boolean" },
    "error-list": { type: "array", items: { type: "string" } },
  },
} as const;

/** The output of `pgbackrest info`: stanzas with their backups. */
const Info = {
  type: "array",
  items: { type: "object", required: ["backup"], properties: { backup: { type: "array", items: Backup } } },
} as const;

export interface BackupInfo {
  /** The WAL segment in which the backup ends. */
  readonly lastSegment: string;
  /** The LSN from which on its data is consistent. */
  readonly endLsn: number;
  /** The files with invalid pages. */
  readonly damagedFiles: readonly string[];
}

/** Runs a pgBackRest command that works on the data directory. */
export async function runPgBackRest(
  repository: Repository,
  command: string,
  ...args: string[]
): Promise<void> {
  const { dataDirectory, lockDirectory } = repository;
  const paths = [`--pg1-path=${resolve(dataDirectory)}`, `--lock-path=${resolve(lockDirectory)}`];
  await outputOf(repository, [...paths, command, ...args]);
}

/** Describes the one backup of a repository. */
export async function readBackupInfo(repository: Repository): Promise<BackupInfo> {
  const read = async (...args: string[]) => {
    const info = tryParseJson(await outputOf(repository, ["info", "--output=json", ...args]));
    const backup = Check(Info, info) ? info[0]?.backup[0] : undefined;
    if (backup === undefined) throw new Error("pgBackRest has not recorded its backup");
    return backup;
  };
  const { label, archive, lsn, error } = await read();
  // Only the details of one backup name the files.
  const damagedFiles = error ? ((await read(`--set=${label}`))["error-list"] ?? [DATA_DIRECTORY]) : [];
  return { lastSegment: archive.stop, endLsn: parseLsn(lsn.stop), damagedFiles };
}

async function outputOf(
  { installation, path, signal }: Repository,
  args: readonly string[],
): Promise<string> {
  const options = [
    ...repositoryOptions(resolve(path)),
    "--log-level-console=off",
    "--log-level-stderr=error",
  ];
  const program = await findPgBackRest();
  signal.throwIfAborted();
  const child = startProgram(
    { ...installation, directory: "/usr/bin" },
    ["env", SESSION_OPTIONS, program, ...options, ...args],
    { stdio: ["ignore", "pipe", "pipe"] },
  );
  let [output, errors] = ["", ""];
  const appended = (kept: string, text: string): string => (kept + text).slice(0, OUTPUT_CHARS_MAX);
  child.stdout?.setEncoding("utf8").on("data", (text: string) => (output = appended(output, text)));
  child.stderr?.setEncoding("utf8").on("data", (text: string) => (errors = appended(errors, text)));
  const end = (): void => void child.kill();
  signal.addEventListener("abort", end);
  const [code] = await once(child, "close").finally(() => signal.removeEventListener("abort", end));
  signal.throwIfAborted();
  if (code === 0) return output;
  if (TOO_OLD_CODES.has(code))
    throw new Error(
      `there are no backups, because this host's pgBackRest is too old for PostgreSQL ${installation.major}; install a newer package pgbackrest`,
    );
  throw new Error(
    `pgBackRest failed: ${/ERROR: (?:\[\d+\]: )?(.*)/.exec(errors)?.[1] ?? (errors.trim() || "it was interrupted")}`,
  );
}
