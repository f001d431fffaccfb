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
  const groups = program.command("groups").description("manage host groups");

  defaultCommand(groups, "list", "list the host groups").action(async (options: ConnectionOptions) => {
    const { groups: found } = await callAndParse(await targetOf(options), "GET", PATH, parserOf(GroupList));
    print(options, found, () => groupsTable(found));
  });

  withGroupOptions(groups.command("create").description("create a host group"))
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions & GroupOptions) => {
      const body = { name, ...detailsOf(options) };
      const created = await callAndParse(await targetOf(options), "POST", PATH, asGroup, body);
      print(options, created, () => `created host group ${escapeControls(created.name)}`);
    });

  withGroupOptions(groups.command("change").description("change a host group; --tag replaces all its tags"))
    .argument("<group>", "host group name or UUID")
    .option("--name <name>", "new name of the host group")
    .action(async (group: string, options: ConnectionOptions & GroupOptions & { readonly name?: string }) => {
      const body = { name: options.name, ...detailsOf(options) };
      const changed = await callAndParse(await targetOf(options), "PATCH", pathOf(group), asGroup, body);
      print(options, changed, () => `updated host group ${escapeControls(changed.name)}`);
    });

  clientCommand(groups, "delete", "delete an empty host group")
    .argument("<group>", "host group name or UUID")
    .action(async (group: string, options: ConnectionOptions) => {
      await callOrThrow(await targetOf(options), "DELETE", pathOf(group));
      print(options, { deleted: group }, () => `deleted host group ${escapeControls(group)}`);
    });

  clientCommand(groups, "add", "add hosts to a host group; a host belongs to at most one group")
    .argument("<group>", "host group name or UUID")
    .argument("<hosts...>", "hosts, by name, peer ID, UUID or uid")
    .action(async (group: string, hosts: readonly string[], options: ConnectionOptions) => {
      await assignHosts(await targetOf(options), hosts, group);
      print(
        options,
        { group, hosts },
        () => `added ${hosts.map(escapeControls).join(", ")} to host group ${escapeControls(group)}`,
      );
    });

  clientCommand(groups, "remove", "remove hosts from their host groups")
    .argument("<hosts...>", "hosts, by name, peer ID, UUID or uid")
    .action(async (hosts: readonly string[], options: ConnectionOptions) => {
      await assignHosts(await targetOf(options), hosts, null);
      print(
        options,
        { group: null, hosts },
        () => `cleared the host group of ${hosts.map(escapeControls).join(", ")}`,
      );
    });
}

function withGroupOptions(command: Command): Command {
  return withConnection(command)
    .addOption(listOption("--tag <tags>", "tags: letters, digits and _.+*/:@-"))
    .addOption(
      new Option("--alloc-policy <policy>", "whether new instances are placed in this host group").choices([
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
  if (groups.length === 0) return "no host groups; create one with `muster groups create NAME`";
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
