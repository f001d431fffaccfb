import { spawn, type StdioOptions } from "node:child_process";
import { once } from "node:events";
import { constants } from "node:os";

import type { Command } from "commander";

import { callApi, CliError } from "#agent/cli/client/api-client.ts";
import { clientCommand, targetOf, type ConnectionOptions } from "#agent/cli/command/connection-options.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import type { ConsoleAccess } from "#shared/contract/database-sessions.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

import { DATABASE_HELP } from "./database-client.ts";

/** psql's exit code if it could not connect. */
const NO_CONNECTION = 2;
/** A proxy holds a new connection for up to 15 s during a failover. */
const CONNECT_S_MAX = 20;

export function databasePsqlCommand(databases: Command): void {
  clientCommand(
    databases,
    "psql",
    "open psql on a PostgreSQL's primary, also when its connections are used up",
  )
    .argument("<name>", DATABASE_HELP)
    .argument("[arguments...]", "psql's own arguments, such as -c SQL")
    .allowUnknownOption()
    .action(async (name: string, args: readonly string[], options: ConnectionOptions) => {
      const access = await callApi(await targetOf(options), "GET /databases/sets/:set/console", {
        set: name,
      });
      // Commands that are meant for the application's database must not run in another one.
      const isInteractive = args.length === 0 && process.stdin.isTTY;
      const canConnect = async (dbname: string) =>
        (await runPsql({ ...access, dbname }, ["--no-psqlrc", "--command="], "ignore")) !== NO_CONNECTION;
      const { dbname, fallback_dbname: fallback } = access;
      const fallsBack = isInteractive && !(await canConnect(dbname)) && (await canConnect(fallback));
      if (fallsBack)
        printError(
          `warning: ${dbname} admits no session now, so this one is in ${fallback}; \`\\connect ${dbname}\` shows why`,
        );
      process.exitCode = await runPsql(fallsBack ? { ...access, dbname: fallback } : access, args, "inherit");
    });
}

/** Returns psql's exit code. The password is in its environment, because every user of the host can see arguments. */
async function runPsql(access: ConsoleAccess, args: readonly string[], stdio: StdioOptions): Promise<number> {
  // These would send the password to another server.
  const { PGHOSTADDR: _address, PGSERVICE: _service, PGOPTIONS: options = "", ...inherited } = process.env;
  const env = {
    PGCONNECT_TIMEOUT: String(CONNECT_S_MAX),
    PGSSLMODE: access.tls ? "require" : "prefer",
    ...inherited,
    PGHOST: access.endpoints.map(({ host }) => host).join(),
    PGPORT: access.endpoints.map(({ port }) => port).join(),
    PGUSER: access.user,
    PGPASSWORD: access.password,
    PGDATABASE: access.dbname,
    // A database whose disk is full is read-only by default, and this session is how data gets deleted.
    PGOPTIONS: `-c default_transaction_read_only=off ${options}`,
  };
  // Ctrl-C is for psql, which cancels its query.
  const ignore = (): void => {};
  process.on("SIGINT", ignore);
  try {
    const child = spawn("psql", ["--no-password", ...args], { env, stdio });
    const [code, signal] = (await once(child, "exit")) as [number | null, NodeJS.Signals];
    return code ?? 128 + constants.signals[signal];
  } catch (error) {
    if (errorCode(error) !== "ENOENT") throw error;
    throw new CliError("psql is not installed on this machine; install the package postgresql-client");
  } finally {
    process.off("SIGINT", ignore);
  }
}
