import { Option, type Command } from "commander";

import { callApi, CliError, sendRequest } from "#agent/cli/client/api-client.ts";
import { reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
  listOption,
} from "#agent/cli/command/connection-options.ts";
import {
  readOrGeneratePassword,
  generatedPasswordNote,
  withNewPasswordOption,
  type NewPassword,
} from "#agent/cli/command/read-or-generate-password.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { forcedIf, nativeRequest } from "#shared/contract/native-request.ts";
import {
  objectsIn,
  toRedisEnterpriseUser,
  UserRole,
  type DeployScope,
  type User,
} from "#shared/contract/users.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { loginTokenCommands } from "./login-tokens.ts";
import { revokeCommand } from "./revoke-user.ts";

const FORCE_HELP = "accept that no administrator with a password is left";

interface ScopeOptions {
  readonly scalingGroups?: string[];
  readonly instances?: string[];
  readonly tasks?: string[];
}

export function userCommands(program: Command): void {
  const users = program.command("users").description("manage users, their roles and login tokens");

  defaultCommand(users, "list", "list the users").action(async (options: ConnectionOptions) => {
    const { users: found } = await callApi(await targetOf(options), "GET /users");
    print(options, found.map(toJson), () => usersTable(found));
  });

  withScopeOptions(withNewPasswordOption(clientCommand(users, "create", "create a user")))
    .argument("<name>", "user name, such as ann@example.com")
    .addOption(
      new Option(
        "--role <role>",
        "admin: full access; operator: operate and repair existing resources; deployer: release the named objects; viewer: read-only",
      )
        .choices(UserRole.enum)
        .default("viewer"),
    )
    .action(
      async (
        name: string,
        options: ConnectionOptions & NewPassword & ScopeOptions & { readonly role: UserRole },
      ) => {
        const rights = rightsOf(options.role, options);
        const { password, shown } = await readOrGeneratePassword(options);
        const body = { name, password, ...rights };
        const created = await callApi(await targetOf(options), "POST /users", { body });
        print(
          options,
          { ...toJson(created), ...shown },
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
        { ...toJson(changed), ...shown },
        () => `${escapeControls(changed.name)} has a new password${generatedPasswordNote(shown)}`,
      );
    });

  withScopeOptions(clientCommand(users, "role", "change a user's role, or all of a deployer's objects"))
    .argument("<name>")
    .argument("<role>", UserRole.enum.join(", "))
    .option("--force", FORCE_HELP)
    .action(async (name: string, role: UserRole, options: ForceOptions & ScopeOptions) => {
      const body = rightsOf(role, options);
      const target = await targetOf(options);
      const request = nativeRequest("PATCH /users/:name", { name, body });
      const isAccepted = await reviewLosses(target, options, { ...request, force: options.force });
      const changed = await sendRequest(target, forcedIf(isAccepted, request));
      print(options, toJson(changed), () =>
        escapeControls(`${changed.name} now has the role ${describeRole(changed)}`),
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

function withScopeOptions(command: Command): Command {
  return command
    .addOption(listOption("--scaling-groups <names>", "a deployer's scaling groups"))
    .addOption(listOption("--instances <names>", "a deployer's standalone instances"))
    .addOption(listOption("--tasks <names>", "a deployer's tasks"));
}

function rightsOf(role: UserRole, { scalingGroups = [], instances = [], tasks = [] }: ScopeOptions) {
  const deploys: DeployScope = { scaling_groups: scalingGroups, instances, tasks };
  const hasObjects = objectsIn(deploys).length > 0;
  if (role === "deployer" && !hasObjects)
    throw new CliError(
      "a deployer needs its objects; name them with --scaling-groups, --instances or --tasks",
    );
  if (role !== "deployer" && hasObjects)
    throw new CliError("--scaling-groups, --instances and --tasks are only for the role deployer");
  return { role, ...(hasObjects && { deploys }) };
}

function toJson(user: User) {
  return { ...toRedisEnterpriseUser(user), ...(user.deploys && { deploys: user.deploys }) };
}

function describeRole({ role, deploys }: User): string {
  return deploys === undefined ? role : `${role} of ${objectsIn(deploys).join(", ") || "nothing"}`;
}

function usersTable(users: readonly User[]): string {
  return table(
    ["USER", "ROLE", "PASSWORD CHANGED"],
    users.map((user) => [
      user.name,
      describeRole(user),
      user.has_password ? toRedisEnterpriseUser(user).password_issue_date : "no password",
    ]),
  );
}
