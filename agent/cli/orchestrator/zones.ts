import type { Command } from "commander";

import { CliError, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { callOrchestrator, writeOrchestrator } from "#agent/cli/client/orchestrator-client.ts";
import {
  print,
  targetOf,
  fetchAndPrint,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { NewZone, ZoneList, type Zone } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

export function zoneCommands(program: Command): Command {
  const zones = program.command("zones").description("list and change the zones that database nodes are in");

  defaultCommand(zones, "list", "list the zones").action(fetchAndPrint(listZones, zonesTable));

  clientCommand(zones, "create", "create a zone")
    .argument("<name>")
    .action(async (name: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const created = await callOrchestrator(target, "POST", "zone", parserOf(NewZone), { name });
      print(options, created, () => `created zone ${escapeControls(created.name)} with ID ${created.id}`);
    });

  clientCommand(zones, "rename", "rename a zone")
    .argument("<zone>", "zone ID or name")
    .argument("<name>")
    .action(async (text: string, name: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { id } = await findZone(target, text);
      await writeOrchestrator(target, "PUT", `zone/${id}`, { name });
      print(options, { id, name }, () => `renamed zone ${id} to ${escapeControls(name)}`);
    });

  clientCommand(zones, "delete", "delete a zone that has no database nodes")
    .argument("<zone>", "zone ID or name")
    .action(async (text: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const { id, name } = await findZone(target, text);
      await writeOrchestrator(target, "DELETE", `zone/${id}`);
      print(options, { deleted: id }, () => `deleted zone ${escapeControls(name)}`);
    });
  return zones;
}

export function listZones(target: Target): Promise<readonly Zone[]> {
  return callOrchestrator(target, "GET", "zone", parserOf(ZoneList));
}

export function matchZone(zones: readonly Zone[], text: string): Zone | undefined {
  const caseInsensitive = zones.filter(({ name }) => name.toLowerCase() === text.toLowerCase());
  return (
    zones.find(({ id }) => String(id) === text) ??
    zones.find(({ name }) => name === text) ??
    (caseInsensitive.length === 1 ? caseInsensitive[0] : undefined)
  );
}

export async function findZone(target: Target, text: string): Promise<Zone> {
  const found = matchZone(await listZones(target), text);
  if (found !== undefined) return found;
  throw new CliError(
    `zone ${text} does not exist; list zones with \`muster zones\`, or create it with \`muster zones create\``,
  );
}

function zonesTable(zones: readonly Zone[]): string {
  if (zones.length === 0) return "no zones; create one with `muster zones create NAME`";
  return table(
    ["ID", "NAME"],
    zones.map(({ id, name }) => [String(id), name]),
  );
}
