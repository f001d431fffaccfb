import { Option, type Command } from "commander";

import { callApi, sendRequest } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import {
  readOrGeneratePassword,
  generatedPasswordNote,
  withNewPasswordOption,
  type NewPassword,
} from "#agent/cli/command/read-or-generate-password.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { forcedIf, nativeRequest } from "#shared/contract/native-request.ts";
import { toRedisEnterpriseUser, type User } from "#shared/contract/users.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { loginTokenCommands } from "./login-tokens.ts";
import { revokeCommand } from "./revoke-user.ts";

const FORCE_HELP = "accept that no administrator with a password is left";
const ROLES = ["admin", "operator", "viewer"] as const;

export function userCommands(program: Command): void {
  const users = program.command("users").description("manage users, their roles and login tokens");

  defaultCommand(users, "list", "list the users").action(async (options: ConnectionOptions) => {
    const { users: found } = await callApi(await targetOf(options), "GET /users");
    print(options, found.map(toRedisEnterpriseUser), () => usersTable(found));
  });

  withNewPasswordOption(clientCommand(users, "create", "create a user"))
    .argument("<name>", "user name, such as ann@example.com")
    .addOption(
      new Option(
        "--role <role>",
        "admin: full access; operator: operate and repair existing resources; viewer: read-only",
      )
        .choices(ROLES)
        .default("viewer"),
    )
    .action(
      async (name: string, options: ConnectionOptions & NewPassword & { readonly role: User["role"] }) => {
        const { password, shown } = await readOrGeneratePassword(options);
        const body = { name, password, role: options.role };
        const created = await callApi(await targetOf(options), "POST /users", { body });
        print(
          options,
          { ...toRedisEnterpriseUser(created), ...shown },
          () =>
            `created user ${escapeControls(created.name)}${shown.password === undefined ? "" : " with password"}${generatedPasswordNote(shown)}`,
        );
      },
    );

  withNewPasswordOption(clientCommand(users, "password", "change a user's password"))
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions & NewPassword) => {
      const { password, shown } = await readOrGeneratePassword(options);
      const changed = await callApi(await targetOf(options), "PATCH /users/:name", {
        name,
        body: { password },
      });
      print(
        options,
        { ...toRedisEnterpriseUser(changed), ...shown },
        () => `${escapeControls(changed.name)} has a new password${generatedPasswordNote(shown)}`,
      );
    });

  clientCommand(users, "role", "change a user's role")
    .argument("<name>")
    .argument("<role>", ROLES.join(", "))
    .option("--force", FORCE_HELP)
    .action(async (name: string, role: User["role"], options: ForceOptions) => {
      const target = await targetOf(options);
      const request = nativeRequest("PATCH /users/:name", { name, body: { role } });
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      const changed = await sendRequest(target, forcedIf(isAccepted, request));
      print(
        options,
        toRedisEnterpriseUser(changed),
        () => `${escapeControls(changed.name)} now has the role ${changed.role}`,
      );
    });

  clientCommand(users, "delete", "delete a user")
    .argument("<name>")
    .option("--force", FORCE_HELP)
    .action(async (name: string, options: ForceOptions) => {
      const [target, request] = [await targetOf(options), nativeRequest("DELETE /users/:name", { name })];
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      await sendRequest(target, forcedIf(isAccepted, request));
      print(options, { deleted: name }, () => `deleted user ${escapeControls(name)}`);
    });

  revokeCommand(users);
  loginTokenCommands(users);
}

function usersTable(users: readonly User[]): string {
  return table(
    ["USER", "ROLE", "PASSWORD CHANGED"],
    users.map((user) => [
      user.name,
      user.role,
      user.has_password ? toRedisEnterpriseUser(user).password_issue_date : "no password",
    ]),
  );
}
