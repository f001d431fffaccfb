import { Option, type Command } from "commander";

import { toRedisEnterpriseUser, User, UserList } from "#shared/contract/users.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { callAndParse, callOrThrow, parserOf } from "./api-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { loginTokenCommands } from "./login-tokens.ts";
import {
  readOrGeneratePassword,
  generatedPasswordNote,
  withNewPasswordOption,
  type NewPassword,
} from "./read-or-generate-password.ts";
import { table } from "./format-table.ts";
import { revokeCommand } from "./revoke-user.ts";
import { forcedPathIf, reviewLosses, type ForceOptions } from "./confirm-data-loss.ts";

const FORCE_HELP = "accept that no administrator with a password is left";
const PATH = "/muster/v1/users";
const asUser = parserOf(User);
const ROLES = ["admin", "operator", "viewer"] as const;

export function userCommands(program: Command): void {
  const users = program.command("users").description("manage users, their roles and login tokens");

  defaultCommand(users, "list", "list the users").action(async (options: ConnectionOptions) => {
    const { users: found } = await callAndParse(await targetOf(options), "GET", PATH, parserOf(UserList));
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
    .action(async (name: string, options: ConnectionOptions & NewPassword & { readonly role: string }) => {
      const { password, shown } = await readOrGeneratePassword(options);
      const body = { name, password, role: options.role };
      const created = await callAndParse(await targetOf(options), "POST", PATH, asUser, body);
      print(
        options,
        { ...toRedisEnterpriseUser(created), ...shown },
        () =>
          `created user ${escapeControls(created.name)}${shown.password === undefined ? "" : " with password"}${generatedPasswordNote(shown)}`,
      );
    });

  withNewPasswordOption(clientCommand(users, "password", "change a user's password"))
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions & NewPassword) => {
      const { password, shown } = await readOrGeneratePassword(options);
      const changed = await callAndParse(await targetOf(options), "PATCH", pathOf(name), asUser, {
        password,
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
    .action(async (name: string, role: string, options: ForceOptions) => {
      const [target, path, body] = [await targetOf(options), pathOf(name), { role }];
      const isAccepted = await reviewLosses(target, options, {
        method: "PATCH",
        path,
        body,
        force: options.force,
      });
      const changed = await callAndParse(target, "PATCH", forcedPathIf(isAccepted, path), asUser, body);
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
      const [target, path] = [await targetOf(options), pathOf(name)];
      const isAccepted = await reviewLosses(target, options, {
        method: "DELETE",
        path,
        force: options.force,
      });
      await callOrThrow(target, "DELETE", forcedPathIf(isAccepted, path));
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

function pathOf(name: string): string {
  return `${PATH}/${encodeURIComponent(name)}`;
}
