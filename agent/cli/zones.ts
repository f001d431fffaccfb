import type { Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { NewZone, ZoneList, type Zone } from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import { NoAnswer, type Target } from "./client.ts";
import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { ask, order } from "./orchestrator.ts";
import { table } from "./print.ts";

/** Registers `muster zones` and its subcommands, and returns the command. */
export function zoneCommands(program: Command): Command {
  const zones = program.command("zones").description("list and change the zones that database nodes are in");

  connecting(zones.command("list", { isDefault: true }).description("list the zones")).action(
    async (options: Connection) => {
      const found = await listZones(await targetOf(options));
      print(options, found, () => zonesTable(found));
    },
  );

  connecting(zones.command("create").description("create a zone"))
    .argument("<name>")
    .action(async (name: string, options: Connection) => {
      const target = await targetOf(options);
      const made = await ask(target, "POST", "zone", (data) => checked(NewZone, data), { name });
      print(options, made, () => `${visible(made.name)} is zone ${made.id}`);
    });

  connecting(zones.command("rename").description("give a zone another name"))
    .argument("<zone>", "by id or name")
    .argument("<name>")
    .action(async (text: string, name: string, options: Connection) => {
      const target = await targetOf(options);
      const { id } = await findZone(target, text);
      await order(target, "PUT", `zone/${id}`, { name });
      print(options, { id, name }, () => `zone ${id} is called ${visible(name)}`);
    });

  connecting(zones.command("delete").description("delete a zone that no node is in"))
    .argument("<zone>", "by id or name")
    .action(async (text: string, options: Connection) => {
      const target = await targetOf(options);
      const { id, name } = await findZone(target, text);
      await order(target, "DELETE", `zone/${id}`);
      print(options, { deleted: id }, () => `the zone ${visible(name)} is deleted`);
    });
  return zones;
}

export function listZones(target: Target): Promise<readonly Zone[]> {
  return ask(target, "GET", "zone", (data) => checked(ZoneList, data));
}

/** Finds a zone by id, then by exact name, then by case-insensitive name if that is unambiguous. */
export function zoneCalled(zones: readonly Zone[], text: string): Zone | undefined {
  const alike = zones.filter(({ name }) => name.toLowerCase() === text.toLowerCase());
  return (
    zones.find(({ id }) => String(id) === text) ??
    zones.find(({ name }) => name === text) ??
    (alike.length === 1 ? alike[0] : undefined)
  );
}

/** Fetches the zone with this id or name. Rejects with `NoAnswer` if there is none. */
export async function findZone(target: Target, text: string): Promise<Zone> {
  const found = zoneCalled(await listZones(target), text);
  if (found !== undefined) return found;
  throw new NoAnswer(`there is no zone ${text}; muster zones lists them, muster zones create makes one`);
}

function zonesTable(zones: readonly Zone[]): string {
  if (zones.length === 0) return "there is no zone yet; muster zones create NAME makes one";
  return table(
    ["ID", "NAME"],
    zones.map(({ id, name }) => [String(id), name]),
  );
}
