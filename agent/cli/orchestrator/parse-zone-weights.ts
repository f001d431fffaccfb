import { CliError } from "#agent/cli/client/api-client.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { SavedWeights, type Zone, type ZoneWeights } from "#shared/contract/tarantool-orchestrator.ts";
import { parseLenientJson } from "#shared/lib/lenient-json.ts";

import { matchZone } from "./zones.ts";

const NO_WEIGHT = /^-?$/;

/** Matches the start of a JSON document, optionally preceded by comment lines. */
const JSON_START = /^(?:\s*(?:#|\/\/).*\n)*\s*[{[]/;

type Cell = readonly [from: string, to: string, weight: string | number | null];

/**
 * Parses zone weights from a user's file: JSON in the API's request or response format, or a table with a row and a
 * column per zone. Zones are given by id or name. Throws `CliError` naming the invalid part.
 */
export function parseZoneWeights(text: string, zones: readonly Zone[]): ZoneWeights {
  const weights: Record<string, Record<string, number>> = {};
  for (const [from, to, weight] of JSON_START.test(text) ? cellsOfJson(text) : cellsOfTable(text)) {
    const [row, column] = [idOf(from, zones), idOf(to, zones)];
    if (weight === null) continue;
    if (typeof weight === "string" && isAmbiguous(weight, text)) {
      const choices = `${weight.replace(/[.,]/, "")} or ${weight.replace(",", ".")}0`;
      throw new CliError(
        `the weight from ${from} to ${to} is ${weight}, which is ambiguous (thousands or decimal separator); write ${choices}`,
      );
    }
    const value = typeof weight === "string" ? parseNumber(weight) : weight;
    if (!(value >= 0 && value < Infinity))
      throw new CliError(`the weight from ${from} to ${to} is ${weight}; it must be a number of 0 or more`);
    const known = weights[row]?.[column];
    if (known !== undefined && known !== value)
      throw new CliError(`the weight from ${from} to ${to} is specified twice: ${known} and ${value}`);
    weights[row] = { ...weights[row], [column]: value };
  }
  return weights;
}

function cellsOfJson(text: string): readonly Cell[] {
  const json = parseLenientJson(text);
  if ("fault" in json) throw new CliError(`the weights file: ${json.fault}`);
  const saved = validOrNull(SavedWeights, unwrapped(json.value));
  if (saved === null)
    throw new CliError(
      'the file does not contain zone weights; expected JSON such as {"zone 1": {"zone 2": 10}, "zone 2": {"zone 1": 10}}',
    );
  return Object.entries(saved).flatMap(([from, row]) =>
    Object.entries(row ?? {}).map(([to, weight]): Cell => [from, to, weight]),
  );
}

/** Extracts the zone weights from a request body, a full API response or a bare object. */
function unwrapped(json: unknown): unknown {
  if (typeof json !== "object" || json === null) return json;
  if ("weights" in json) return json.weights;
  return "data" in json && "status" in json ? json.data : json;
}

function cellsOfTable(text: string): readonly Cell[] {
  const [, named, body = text] = /^sep=([\t;,])\n([^]*)$/i.exec(text) ?? []; // A spreadsheet's first line may name the column separator, as in `sep=;`.
  const [line = ""] = /^.*[\t;,].*$/m.exec(body.replaceAll(/"[^"]*"/g, "")) ?? [];
  const separator = named ?? ["\t", ";", ","].find((sign) => line.includes(sign)) ?? " {2,}";
  const rows = rowsOf(body, separator).filter((row) => row.some((cell) => cell !== ""));
  // Skip leading rows with a single cell: they are titles.
  const first = rows.findIndex((row) => row.slice(1).some((cell) => cell !== ""));
  const [[, ...columns] = [], ...lines] = first < 0 ? [] : rows.slice(first);
  if (lines.length === 0)
    throw new CliError("the weights file is neither JSON nor a table with a row and a column for each zone");
  return lines.flatMap(([from = "", ...weights]) => {
    if (weights.slice(columns.length).some((cell) => cell !== ""))
      throw new CliError(`the row for zone ${from} has more cells than the header row`);
    return columns.flatMap((to, i): Cell[] => {
      const weight = weights[i] ?? "";
      return to === "" && weight === "" ? [] : [[from, to, NO_WEIGHT.test(weight) ? null : weight]];
    });
  });
}

/** Splits a table into cells. A quoted cell may contain the separator (RFC 4180). */
function rowsOf(text: string, separator: string): readonly (readonly string[])[] {
  const rows: string[][] = [[]];
  const cell = new RegExp(`(?: *"((?:[^"]|"")*)" *|(.*?))(${separator}|\\n|$)`, "gy");
  for (const [, quoted, bare = "", end] of text.matchAll(cell)) {
    rows.at(-1)?.push((quoted?.replaceAll('""', '"') ?? bare).trim());
    if (end === "\n") rows.push([]);
  }
  return rows;
}

/**
 * Returns whether a number's separator could mean thousands or decimals: always for `1,000`, and for `1.000` in
 * semicolon-separated files, whose locales use a dot for thousands.
 */
function isAmbiguous(number: string, file: string): boolean {
  return /^[1-9]\d{0,2}[.,]\d{3}$/.test(number.trim()) && (number.includes(",") || file.includes(";"));
}

/** Parses a number, accepting the decimal comma that spreadsheets write in some locales. */
function parseNumber(text: string): number {
  return /^\s*\d+(?:[.,]\d+)?(?:e[+-]?\d+)?\s*$/i.test(text) ? Number(text.replace(",", ".")) : Number.NaN;
}

function idOf(text: string, zones: readonly Zone[]): string {
  const found = matchZone(zones, text);
  if (found !== undefined) return String(found.id);
  throw new CliError(`zone ${JSON.stringify(text)} does not exist; run \`muster zones\` to list zones`);
}
