import { once } from "node:events";
import { resolve } from "node:path";

import type { Installation } from "#agent/databases/engines/postgres/installations.ts";
import { firstProgram } from "#agent/host/programs/find-program.ts";
import { startProgram } from "./programs.ts";

const OUTPUT_CHARS_MAX = 64 * 1024;
/** What pgBackRest says about a PostgreSQL that is newer than itself, or about an option that it lacks. */
const TOO_OLD = /unexpected control version|unexpected WAL magic|invalid PostgreSQL version|invalid option/;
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

/** Runs a pgBackRest command, and returns its warnings. */
export async function runPgBackRest(
  repository: Repository,
  command: string,
  ...args: string[]
): Promise<string> {
  const { installation, path, dataDirectory, lockDirectory, signal } = repository;
  const options = [
    ...repositoryOptions(resolve(path)),
    `--pg1-path=${resolve(dataDirectory)}`,
    `--lock-path=${resolve(lockDirectory)}`,
    "--log-level-console=warn",
    "--log-level-stderr=off",
  ];
  const program = await findPgBackRest();
  signal.throwIfAborted();
  const child = startProgram(
    { ...installation, directory: "/usr/bin" },
    ["env", SESSION_OPTIONS, program, ...options, command, ...args],
    { stdio: ["ignore", "pipe", "pipe"] },
  );
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream
      ?.setEncoding("utf8")
      .on("data", (text: string) => (output = (output + text).slice(-OUTPUT_CHARS_MAX)));
  const end = (): void => void child.kill();
  signal.addEventListener("abort", end);
  const [code] = await once(child, "close").finally(() => signal.removeEventListener("abort", end));
  signal.throwIfAborted();
  if (code === 0) return output;
  if (TOO_OLD.test(output))
    throw new Error(
      `there are no backups, because this host's pgBackRest is too old for PostgreSQL ${installation.major}; install a newer package pgbackrest`,
    );
  throw new Error(
    `pgBackRest failed: ${/ERROR: (?:\[\d+\]: )?(.*)/.exec(output)?.[1] ?? (output.trim() || "it was interrupted")}`,
  );
}
