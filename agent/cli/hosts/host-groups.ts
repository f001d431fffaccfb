import { type Command, Option } from "commander";

import { callApi, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { DryRunExit, reviewLosses, type ForceOptions } from "#agent/cli/command/confirm-data-loss.ts";
import {
  withConnection,
  listOption,
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { table } from "#agent/cli/output/format-table.ts";
import type { Losses } from "#shared/contract/dry-run.ts";
import type { Group } from "#shared/contract/native-api.ts";
import { forcedIf, nativeRequest, type NativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

const FORCE_HELP = "accept that the hosts' backups expire sooner, or are no longer encrypted";

interface GroupOptions {
  readonly tag?: readonly string[];
  readonly allocPolicy?: Group["alloc_policy"];
}

export function groupCommands(program: Command): void {
  const groups = program.command("groups").description("manage host groups");

  defaultCommand(groups, "list", "list the host groups").action(async (options: ConnectionOptions) => {
    const { groups: found } = await callApi(await targetOf(options), "GET /groups");
    print(options, found, () => groupsTable(found));
  });

  withGroupOptions(groups.command("create").description("create a host group"))
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions & GroupOptions) => {
      const body = { name, ...detailsOf(options) };
      const created = await callApi(await targetOf(options), "POST /groups", { body });
      print(options, created, () => `created host group ${escapeControls(created.name)}`);
    });

  withGroupOptions(groups.command("change").description("change a host group; --tag replaces all its tags"))
    .argument("<group>", "host group name or UUID")
    .option("--name <name>", "new name of the host group")
    .action(async (group: string, options: ConnectionOptions & GroupOptions & { readonly name?: string }) => {
      const body = { name: options.name, ...detailsOf(options) };
      const changed = await callApi(await targetOf(options), "PATCH /groups/:name", { name: group, body });
      print(options, changed, () => `updated host group ${escapeControls(changed.name)}`);
    });

  clientCommand(groups, "delete", "delete an empty host group")
    .argument("<group>", "host group name or UUID")
    .action(async (group: string, options: ConnectionOptions) => {
      await callApi(await targetOf(options), "DELETE /groups/:name", { name: group });
      print(options, { deleted: group }, () => `deleted host group ${escapeControls(group)}`);
    });

  clientCommand(groups, "add", "add hosts to a host group; a host belongs to at most one group")
    .argument("<group>", "host group name or UUID")
    .argument("<hosts...>", "hosts, by name, peer ID, UUID or uid")
    .option("--force", FORCE_HELP)
    .action(async (group: string, hosts: readonly string[], options: ForceOptions) => {
      await assignHosts(options, hosts, group);
      print(
        options,
        { group, hosts },
        () => `added ${hosts.map(escapeControls).join(", ")} to host group ${escapeControls(group)}`,
      );
    });

  clientCommand(groups, "remove", "remove hosts from their host groups")
    .argument("<hosts...>", "hosts, by name, peer ID, UUID or uid")
    .option("--force", FORCE_HELP)
    .action(async (hosts: readonly string[], options: ForceOptions) => {
      await assignHosts(options, hosts, null);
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

/** A host takes its group's settings, so each is reviewed before the first one moves. */
async function assignHosts(
  options: ForceOptions,
  hosts: readonly string[],
  group: string | null,
): Promise<void> {
  const connection = await targetOf(options);
  const reviewed: { target: Target; request: NativeRequest<"PATCH /members/:name"> }[] = [];
  const dryRuns: Losses[] = [];
  for (const host of hosts) {
    const target = { ...connection };
    const request = nativeRequest("PATCH /members/:name", { name: host, body: { group } });
    try {
      const isAccepted = await reviewLosses(target, options, {
        ...request,
        force: options.force,
        warns: true,
      });
      reviewed.push({ target, request: forcedIf(isAccepted, request) });
    } catch (error) {
      if (!(error instanceof DryRunExit)) throw error;
      const { digest: _ofOneHost, ...dryRun } = error.value;
      dryRuns.push(dryRun);
    }
  }
  if (options.dryRun)
    throw new DryRunExit({ ...dryRuns[0], losses: dryRuns.flatMap(({ losses }) => losses) });
  for (const { target, request } of reviewed) await sendRequest(target, request);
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
