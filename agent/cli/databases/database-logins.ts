import { InvalidArgumentError, Option, type Command } from "commander";

import { CliError, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  defaultCommand,
  print,
  readSecret,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { runJob } from "#agent/cli/command/jobs.ts";
import { withNewPasswordOption, type NewPassword } from "#agent/cli/command/read-or-generate-password.ts";
import { formatTime, table } from "#agent/cli/output/format-table.ts";
import { DatabasePassword, LoginRole, traitsOf, type DatabaseAccess } from "#shared/contract/databases.ts";
import { nativeRequest, type BodyOf } from "#shared/contract/native-request.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { durationMs } from "#shared/lib/duration.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { DATABASE_HELP, fetchDatabaseAccess } from "./database-client.ts";

const GRACE_S_DEFAULT = 3600;

type Options = ConnectionOptions & NewPassword;

export function databaseLoginCommands(databases: Command): void {
  const logins = databases.command("logins").description("manage a database's logins and passwords");

  defaultCommand(logins, "list", "list a database's logins")
    .argument("<name>", DATABASE_HELP)
    .action(async (name: string, options: ConnectionOptions) =>
      printLogins(await targetOf(options), options, name),
    );

  withNewPasswordOption(clientCommand(logins, "add", "add a login to a Redis or PostgreSQL database"))
    .argument("<name>", DATABASE_HELP)
    .argument("<login>", "user name")
    .addOption(
      new Option("--role <role>", "what the login may do").choices(LoginRole.enum).makeOptionMandatory(),
    )
    .action(
      async (
        name: string,
        login: string,
        options: Options & { readonly role: BodyOf<"POST /databases/sets/:set/logins">["role"] },
      ) => {
        const body = { name: login, role: options.role, password: await chosenPassword(options) };
        const target = await targetOf(options);
        await runJob(target, nativeRequest("POST /databases/sets/:set/logins", { set: name, body }));
        await printLogins(target, options, name, login);
      },
    );

  withNewPasswordOption(
    clientCommand(logins, "rotate", "replace a password, and accept the former one for a time"),
  )
    .argument("<name>", DATABASE_HELP)
    .argument("[login]", "user name (default: the application's)")
    .option(
      "--grace <time>",
      "how long the former password works, such as 0, 30m or 7d (Redis only; default: 1h)",
      parseGrace,
    )
    .action(
      async (name: string, given: string | undefined, options: Options & { readonly grace?: number }) => {
        const password = await chosenPassword(options);
        const target = await targetOf(options);
        const { user, engine } = await fetchDatabaseAccess(target, name);
        const login = given ?? user ?? name;
        const body = {
          password,
          grace_s: options.grace ?? (traitsOf(engine)?.hasPasswordGrace ? GRACE_S_DEFAULT : 0),
        };
        const request = nativeRequest("POST /databases/sets/:set/logins/:login/rotate", {
          set: name,
          login,
          body,
        });
        await reviewLosses(target, options, {
          ...request,
          ...(body.grace_s === 0 ? { promptsInDoubt: true } : { warns: true }),
        });
        await runJob(target, request);
        await printLogins(target, options, name, login);
      },
    );

  clientCommand(logins, "remove", "remove a login and close its connections")
    .argument("<name>", DATABASE_HELP)
    .argument("<login>", "user name")
    .action(async (name: string, login: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { logins: known } = await fetchDatabaseAccess(target, name);
      if (!known.some((one) => one.name === login)) throw new CliError(`${name} has no login ${login}`);
      const request = nativeRequest("DELETE /databases/sets/:set/logins/:login", { set: name, login });
      await reviewLosses(target, options, { ...request, promptsInDoubt: true });
      print(options, await runJob(target, request), () => escapeControls(`removed the login ${login}`));
    });
}

export async function chosenPassword({ newPasswordFile }: NewPassword): Promise<string | undefined> {
  if (newPasswordFile === undefined) return undefined;
  const password = await readSecret(newPasswordFile);
  if (validOrNull(DatabasePassword, password) !== null) return password;
  throw new CliError(`${newPasswordFile} must hold one line of at most 128 printable ASCII characters`);
}

async function printLogins(
  target: Target,
  options: ConnectionOptions,
  name: string,
  only?: string,
): Promise<void> {
  const { logins } = await fetchDatabaseAccess(target, name);
  const shown = logins.filter((one) => one.name === (only ?? one.name));
  print(options, { logins: shown }, () => loginsTable(shown));
}

function loginsTable(logins: NonNullable<DatabaseAccess["logins"]>): string {
  const rows = logins.map(({ name, role, password, previous_until_ms: until }) => [
    name,
    role,
    password ?? "-",
    until === null ? "-" : formatTime(until),
  ]);
  return table(["LOGIN", "ROLE", "PASSWORD", "FORMER PASSWORD UNTIL"], rows);
}

function parseGrace(text: string): number {
  const ms = text === "0" ? 0 : durationMs(text);
  if (ms === null) throw new InvalidArgumentError("Expected 0, or a duration such as 30m, 12h or 7d.");
  return Math.ceil(ms / 1000);
}
