import { InvalidArgumentError, type Command } from "commander";

import { parserOf } from "#agent/cli/client/api-client.ts";
import { readModifyWrite, callOrchestrator, APPLY_HINT } from "#agent/cli/client/orchestrator-client.ts";
import {
  print,
  targetOf,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { WarningsResponse, ZoneWeights, type Zone } from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { parseZoneWeights } from "./parse-zone-weights.ts";
import { findZone, listZones } from "./zones.ts";

const PATH = "zones/weights";
const FILE_BYTES_MAX = 1024 * 1024;

export function weightCommands(zones: Command): void {
  const weights = zones.command("weights").description("show or set the weights (distances) between zones");

  defaultCommand(weights, "show", "show the weights").action(async (options: ConnectionOptions) => {
    const target = await targetOf(options);
    const found = await callOrchestrator(target, "GET", PATH, parserOf(ZoneWeights));
    const known = options.json === true ? [] : await listZones(target);
    print(options, found, () => weightsTable(found, known));
  });

  clientCommand(weights, "set", "set the weight (distance) between two zones")
    .argument("<zone>", "zone ID or name")
    .argument("<other>", "zone ID or name")
    .argument("<weight>", "0 or more; routers prefer to read from zones with a lower weight", parseWeight)
    .option("--one-way", "set the weight only from the first zone to the second")
    .action(
      async (one: string, other: string, value: number, options: ConnectionOptions & { oneWay?: true }) => {
        const target = await targetOf(options);
        const [from, to] = [await findZone(target, one), await findZone(target, other)];
        await readModifyWrite(target, PATH, {
          method: "POST",
          read: parserOf(ZoneWeights),
          make: (now: ZoneWeights) => {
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
          () =>
            `changed the weight between ${escapeControls(from.name)} and ${escapeControls(to.name)} to ${value}; ${APPLY_HINT}`,
        );
      },
    );

  clientCommand(weights, "load", "replace all weights with those in a file")
    .argument(
      "<file>",
      "file with JSON in the API's format, CSV, or the table that `muster zones weights` prints; - reads from stdin",
    )
    .action(async (file: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const known = await listZones(target);
      const read = parseZoneWeights(await readText(file, FILE_BYTES_MAX), known);
      const { warnings = [] } = await callOrchestrator(target, "POST", PATH, parserOf(WarningsResponse), {
        weights: read,
      });
      print(options, { weights: read, warnings }, () =>
        [
          ...warnings.map((text) => `warning: ${escapeControls(text)}`),
          weightsTable(read, known),
          APPLY_HINT,
        ].join("\n"),
      );
    });
}

function parseWeight(text: string): number {
  const value = Number(text);
  if (text.trim() !== "" && Number.isFinite(value) && value >= 0) return value;
  throw new InvalidArgumentError("Expected a number of 0 or more.");
}

function weightsTable(weights: ZoneWeights, zones: readonly Zone[]): string {
  if (Object.keys(weights).length === 0)
    return "no zone weights; set one with `muster zones weights set ZONE OTHER WEIGHT`";
  return table(
    ["FROM \\ TO", ...zones.map(({ name }) => escapeControls(name))],
    zones.map((from) => [
      from.name,
      ...zones.map((to) => (from === to ? "0" : String(weights[from.id]?.[to.id] ?? "-"))),
    ]),
  );
}
