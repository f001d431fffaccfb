import { type Command, Option } from "commander";

import { Group, GroupList } from "#shared/contract/native-api.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { callAndParse, callOrThrow, parserOf, type Target } from "./api-client.ts";
import {
  withConnection,
  listOption,
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { table } from "./format-table.ts";

const PATH = "/muster/v1/groups";
const asGroup = parserOf(Group);

interface GroupOptions {
  readonly tag?: readonly string[];
  readonly allocPolicy?: Group["alloc_policy"];
}

export function groupCommands(program: Command): void {
  const groups = program.command("groups").description("list and change groups of hosts");

  defaultCommand(groups, "list", "list the groups").action(async (options: ConnectionOptions) => {
    const { groups: found } = await callAndParse(await targetOf(options), "GET", PATH, parserOf(GroupList));
    print(options, found, () => groupsTable(found));
  });

  withGroupOptions(groups.command("create").description("make a group"))
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions & GroupOptions) => {
      const body = { name, ...detailsOf(options) };
      const created = await callAndParse(await targetOf(options), "POST", PATH, asGroup, body);
      print(options, created, () => `the group ${escapeControls(created.name)} is made`);
    });

  withGroupOptions(
    groups.command("change").description("change what is passed of a group; --tag replaces all its tags"),
  )
    .argument("<group>", "by name or uuid")
    .option("--name <name>", "another name")
    .action(async (group: string, options: ConnectionOptions & GroupOptions & { readonly name?: string }) => {
      const body = { name: options.name, ...detailsOf(options) };
      const changed = await callAndParse(await targetOf(options), "PATCH", pathOf(group), asGroup, body);
      print(options, changed, () => `the group ${escapeControls(changed.name)} is changed`);
    });

  clientCommand(groups, "delete", "delete a group that no host is in")
    .argument("<group>", "by name or uuid")
    .action(async (group: string, options: ConnectionOptions) => {
      await callOrThrow(await targetOf(options), "DELETE", pathOf(group));
      print(options, { deleted: group }, () => `the group ${escapeControls(group)} is deleted`);
    });

  clientCommand(groups, "add", "put hosts into a group; each is in one at most")
    .argument("<group>", "by name or uuid")
    .argument("<hosts...>", "by name, peer id, uuid or uid")
    .action(async (group: string, hosts: readonly string[], options: ConnectionOptions) => {
      await assignHosts(await targetOf(options), hosts, group);
      print(
        options,
        { group, hosts },
        () => `${hosts.map(escapeControls).join(", ")} in the group ${escapeControls(group)}`,
      );
    });

  clientCommand(groups, "remove", "take hosts out of their groups")
    .argument("<hosts...>", "by name, peer id, uuid or uid")
    .action(async (hosts: readonly string[], options: ConnectionOptions) => {
      await assignHosts(await targetOf(options), hosts, null);
      print(options, { group: null, hosts }, () => `${hosts.map(escapeControls).join(", ")} in no group`);
    });
}

function withGroupOptions(command: Command): Command {
  return withConnection(command)
    .addOption(listOption("--tag <tags>", "tags: letters, digits and _.+*/:@-"))
    .addOption(
      new Option("--alloc-policy <policy>", "whether instances are placed in it").choices([
        "preferred",
        "last_resort",
        "unallocable",
      ]),
    );
}

function detailsOf({ tag, allocPolicy }: GroupOptions) {
  return { tags: tag, alloc_policy: allocPolicy };
}

async function assignHosts(target: Target, hosts: readonly string[], group: string | null): Promise<void> {
  for (const host of hosts)
    await callOrThrow(target, "PATCH", `/muster/v1/members/${encodeURIComponent(host)}`, { group });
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

function pathOf(group: string): string {
  return `${PATH}/${encodeURIComponent(group)}`;
}
