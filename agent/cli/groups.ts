import { type Command, Option } from "commander";

import { checked } from "#shared/contract/check.ts";
import { Group, GroupList } from "#shared/contract/native.ts";
import { visible } from "#shared/lib/visible.ts";

import { demand, succeed, type Target } from "./client.ts";
import { connecting, listOption, print, targetOf, type Connection } from "./connection.ts";
import { table } from "./print.ts";

const PATH = "/muster/v1/groups";

interface Details {
  readonly tag?: readonly string[];
  readonly allocPolicy?: Group["alloc_policy"];
}

/** Registers `muster groups` and its subcommands. */
export function groupCommands(program: Command): void {
  const groups = program.command("groups").description("list and change groups of hosts");

  connecting(groups.command("list", { isDefault: true }).description("list the groups")).action(
    async (options: Connection) => {
      const { groups: found } = await demand(await targetOf(options), "GET", PATH, (body) =>
        checked(GroupList, body),
      );
      print(options, found, () => groupsTable(found));
    },
  );

  detailed(groups.command("create").description("make a group"))
    .argument("<name>")
    .action(async (name: string, options: Connection & Details) => {
      const body = { name, ...detailsOf(options) };
      const made = await demand(await targetOf(options), "POST", PATH, asGroup, body);
      print(options, made, () => `the group ${visible(made.name)} is made`);
    });

  detailed(
    groups.command("change").description("change what is passed of a group; --tag replaces all its tags"),
  )
    .argument("<group>", "by name or uuid")
    .option("--name <name>", "another name")
    .action(async (group: string, options: Connection & Details & { readonly name?: string }) => {
      const { name } = options;
      const body = { ...(name === undefined ? {} : { name }), ...detailsOf(options) };
      const changed = await demand(await targetOf(options), "PATCH", pathOf(group), asGroup, body);
      print(options, changed, () => `the group ${visible(changed.name)} is changed`);
    });

  connecting(groups.command("delete").description("delete a group that no host is in"))
    .argument("<group>", "by name or uuid")
    .action(async (group: string, options: Connection) => {
      await succeed(await targetOf(options), "DELETE", pathOf(group));
      print(options, { deleted: group }, () => `the group ${visible(group)} is deleted`);
    });

  connecting(groups.command("add").description("put hosts into a group; each is in one at most"))
    .argument("<group>", "by name or uuid")
    .argument("<hosts...>", "by name, peer id, uuid or uid")
    .action(async (group: string, hosts: readonly string[], options: Connection) => {
      await put(await targetOf(options), hosts, group);
      print(
        options,
        { group, hosts },
        () => `${hosts.map(visible).join(", ")} in the group ${visible(group)}`,
      );
    });

  connecting(groups.command("remove").description("take hosts out of their groups"))
    .argument("<hosts...>", "by name, peer id, uuid or uid")
    .action(async (hosts: readonly string[], options: Connection) => {
      await put(await targetOf(options), hosts, null);
      print(options, { group: null, hosts }, () => `${hosts.map(visible).join(", ")} in no group`);
    });
}

function detailed(command: Command): Command {
  return connecting(command)
    .addOption(listOption("--tag <tags>", "tags: letters, digits and _.+*/:@-"))
    .addOption(
      new Option("--alloc-policy <policy>", "whether instances are placed in it").choices([
        "preferred",
        "last_resort",
        "unallocable",
      ]),
    );
}

function detailsOf({ tag, allocPolicy }: Details) {
  return {
    ...(tag === undefined ? {} : { tags: [...tag] }),
    ...(allocPolicy === undefined ? {} : { alloc_policy: allocPolicy }),
  };
}

async function put(target: Target, hosts: readonly string[], group: string | null): Promise<void> {
  for (const host of hosts)
    await succeed(target, "PATCH", `/muster/v1/members/${encodeURIComponent(host)}`, { group });
}

function groupsTable(groups: readonly Group[]): string {
  if (groups.length === 0) return "there is no group yet; muster groups create NAME makes one";
  return table(
    ["GROUP", "HOSTS", "TAGS", "PLACEMENT"],
    groups.map(({ name, members, tags, alloc_policy }) => [
      name,
      members.join(", ") || "-",
      tags.join(", ") || "-",
      alloc_policy,
    ]),
  );
}

function asGroup(body: unknown): Group | null {
  return checked(Group, body);
}

function pathOf(group: string): string {
  return `${PATH}/${encodeURIComponent(group)}`;
}
