import { InvalidArgumentError, type Command } from "commander";

import { checked } from "#shared/contract/check.ts";
import { Warned, ZoneWeights, type Zone } from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import { connecting, print, targetOf, type Connection } from "./connection.ts";
import { amend, ask, NEXT_APPLY } from "./orchestrator.ts";
import { table } from "./print.ts";
import { readText } from "./text-file.ts";
import { readWeights } from "./weights-file.ts";
import { findZone, listZones } from "./zones.ts";

const PATH = "zones/weights";
const FILE_BYTES_MAX = 1024 * 1024;

/** Registers `muster zones weights` and its subcommands. */
export function weightCommands(zones: Command): void {
  const weights = zones.command("weights").description("show or set how far zones are from each other");

  connecting(weights.command("show", { isDefault: true }).description("show the weights")).action(
    async (options: Connection) => {
      const target = await targetOf(options);
      const found = await ask(target, "GET", PATH, (data) => checked(ZoneWeights, data));
      const known = options.json === true ? [] : await listZones(target);
      print(options, found, () => weightsTable(found, known));
    },
  );

  connecting(weights.command("set").description("set how far two zones are from each other"))
    .argument("<zone>", "by id or name")
    .argument("<other>", "by id or name")
    .argument("<weight>", "0 or more; the smaller, the rather a router reads there", parseWeight)
    .option("--one-way", "only for routers in the first one that read in the other")
    .action(async (one: string, other: string, value: number, options: Connection & { oneWay?: true }) => {
      const target = await targetOf(options);
      const [from, to] = [await findZone(target, one), await findZone(target, other)];
      await amend(target, PATH, {
        method: "POST",
        read: (data) => checked(ZoneWeights, data),
        make: (now) => {
          const put = (all: ZoneWeights, row: number, column: number): ZoneWeights => ({
            ...all,
            [row]: { ...all[row], [column]: value },
          });
          const there = put(now, from.id, to.id);
          return { weights: options.oneWay === true ? there : put(there, to.id, from.id) };
        },
      });
      print(
        options,
        { from: from.id, to: to.id, weight: value },
        () => `${visible(from.name)} and ${visible(to.name)} are ${value} apart; ${NEXT_APPLY}`,
      );
    });

  connecting(weights.command("load").description("replace all weights by those in a file"))
    .argument(
      "<file>",
      "JSON as the API has it, or a table as muster zones weights shows it or a spreadsheet saves it; - reads the input",
    )
    .action(async (file: string, options: Connection) => {
      const target = await targetOf(options);
      const known = await listZones(target);
      const read = readWeights(await readText(file, FILE_BYTES_MAX), known);
      const { warnings = [] } = await ask(target, "POST", PATH, (data) => checked(Warned, data), {
        weights: read,
      });
      print(options, { weights: read, warnings }, () =>
        [
          ...warnings.map((text) => `warning: ${visible(text)}`),
          weightsTable(read, known),
          "muster version apply applies them",
        ].join("\n"),
      );
    });
}

function parseWeight(text: string): number {
  const value = Number(text);
  if (text.trim() !== "" && Number.isFinite(value) && value >= 0) return value;
  throw new InvalidArgumentError("a number of 0 or more.");
}

function weightsTable(weights: ZoneWeights, zones: readonly Zone[]): string {
  if (Object.keys(weights).length === 0)
    return "there are no weights; muster zones weights set ZONE OTHER WEIGHT sets one";
  return table(
    ["FROM \\ TO", ...zones.map(({ name }) => visible(name))],
    zones.map((from) => [
      from.name,
      ...zones.map((to) => (from === to ? "0" : String(weights[from.id]?.[to.id] ?? "-"))),
    ]),
  );
}
