import { Option, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { User, UserList } from "#shared/contract/users.ts";
import { visible } from "#shared/lib/visible.ts";

import { demand, succeed } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { loginTokenCommands } from "./login-tokens.ts";
import { passwordOf, told, withPassword, type NewPassword } from "./new-password.ts";
import { table } from "./print.ts";
import { revokeCommand } from "./revoke.ts";

const PATH = "/v1/users";
const ROLES = ["admin", "operator", "viewer"] as const;

/** Registers `muster users` and its subcommands. */
export function userCommands(program: Command): void {
  const users = program.command("users").description("list and change who may log in");

  connecting(users.command("list", { isDefault: true }).description("list the users")).action(
    async (options: Connection) => {
      const found = await demand(await targetOf(options), "GET", PATH, (body) => checked(UserList, body));
      print(options, found, () => usersTable(found));
    },
  );

  withPassword(connecting(users.command("create").description("let somebody log in")))
    .argument("<name>", "what they log in with, such as ann@example.com")
    .addOption(
      new Option("--role <role>", "admin may do everything, operator run and repair what exists, viewer look")
        .choices(ROLES)
        .default("viewer"),
    )
    .action(async (email: string, options: Connection & NewPassword & { readonly role: string }) => {
      const { password, shown } = await passwordOf(options);
      const body = { email, password, role: options.role };
      const made = await demand(await targetOf(options), "POST", PATH, asUser, body);
      print(options, { ...made, ...shown }, () => `${visible(made.email)} may log in${told(shown)}`);
    });

  withPassword(connecting(users.command("password").description("give a user another password")))
    .argument("<name>")
    .action(async (name: string, options: Connection & NewPassword) => {
      const { password, shown } = await passwordOf(options);
      const changed = await demand(await targetOf(options), "PUT", pathOf(name), asUser, { password });
      print(
        options,
        { ...changed, ...shown },
        () => `${visible(changed.email)} has another password${told(shown)}`,
      );
    });

  connecting(users.command("role").description("give a user another role"))
    .argument("<name>")
    .argument("<role>", ROLES.join(", "))
    .action(async (name: string, role: string, options: Connection) => {
      const changed = await demand(await targetOf(options), "PUT", pathOf(name), asUser, { role });
      print(options, changed, () => `${visible(changed.email)} is ${changed.role}`);
    });

  connecting(users.command("delete").description("let a user log in no more"))
    .argument("<name>")
    .action(async (name: string, options: Connection) => {
      await succeed(await targetOf(options), "DELETE", pathOf(name));
      print(options, { deleted: name }, () => `${visible(name)} may log in no more`);
    });

  revokeCommand(users);
  loginTokenCommands(users);
}

function usersTable(users: readonly User[]): string {
  return table(
    ["USER", "ROLE", "PASSWORD SINCE"],
    users.map(({ email, role, password_issue_date }) => [email, role, password_issue_date]),
  );
}

function asUser(body: unknown): User | null {
  return checked(User, body);
}

function pathOf(name: string): string {
  return `${PATH}/${encodeURIComponent(name)}`;
}
