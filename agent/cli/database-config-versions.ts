import type { Command, Option } from "commander";

import {
  ConfigurationVersion,
  RollbackResponse,
  UnchangedDatabases,
  VersionDiff,
  VersionNumber,
} from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { CliError, parserOf, type Target } from "./api-client.ts";
import {
  listOption,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "./connection-options.ts";
import { listNodes } from "./database-nodes.ts";
import { configVersionTable } from "./format-config-version.ts";
import { forcedIf, reviewLosses } from "./confirm-data-loss.ts";
import { callOrchestrator, APPLY_HINT } from "./orchestrator-client.ts";
import { table } from "./format-table.ts";
import { listZones } from "./zones.ts";

const VERSIONS_MAX = Number.MAX_SAFE_INTEGER;

interface Scope {
  readonly database?: readonly string[];
  readonly force?: true;
}

/** Registers `muster version`, which manages versions of the database configuration, not of the software. */
export function versionCommands(program: Command): void {
  const version = program
    .command("version")
    .description("compare, show, apply and roll back the configuration of the database nodes");

  defaultCommand(version, "diff", "show which version is applied, and what the next one would change").action(
    async (options: ConnectionOptions) => {
      const target = await targetOf(options);
      const diff = await readDiff(target);
      const names = options.json === true ? new Map<string, string>() : await fetchDisplayNames(target);
      print(options, diff, () => diffTable(diff, names));
    },
  );

  clientCommand(version, "show", "show a whole version; the newest 16 are kept")
    .argument("[version]", "its number; the applied one when left out", wholeNumber(1, VERSIONS_MAX))
    .action(async (number: number | undefined, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const selected =
        number ?? (await callOrchestrator(target, "GET", "version", parserOf(VersionNumber))).version;
      if (selected === 0)
        throw new CliError("no version is applied yet; muster version apply makes the first");
      const found = await readVersion(target, selected);
      print(options, found, () => configVersionTable(found));
    });

  clientCommand(version, "apply", "make the staged changes the next version")
    .option("--force", "also when that removes a managed database, or evicts data")
    .action(async (options: ConnectionOptions & Scope) => {
      const created = await post(await targetOf(options), options, "version");
      print(options, created, () => `version ${created.version} is applied`);
    });

  clientCommand(version, "rollback", "bring an older version back, as a new one")
    .argument("<version>", "its number", wholeNumber(1, VERSIONS_MAX))
    .addOption(databaseOption())
    .option("--force", "also when staged changes or data are lost")
    .action(async (number: number, options: ConnectionOptions & Scope) => {
      const target = await targetOf(options);
      const staged = options.force === true ? 0 : (await readDiff(target)).changes.length;
      if (staged > 0) {
        await readVersion(target, number); // Report a nonexistent version before warning about staged changes.
        throw new CliError(
          `${staged === 1 ? "a staged change" : `${staged} staged changes`} would be lost; muster version diff shows them, --force rolls back all the same`,
        );
      }
      const created = await post(target, options, `version/${number}/rollback${queryOf(options)}`);
      print(
        options,
        created,
        () =>
          `version ${created.version} is applied, which is version ${number} again${unchangedDatabasesText(created)}`,
      );
    });

  clientCommand(version, "clean", "stage a configuration without replica sets, routers and sharding")
    .option("--nodes", "without the registered nodes, too")
    .addOption(databaseOption())
    .action(async (options: ConnectionOptions & Scope & { nodes?: true }) => {
      const target = await targetOf(options);
      const path = `${options.nodes === true ? "clean/all" : "clean/cfg"}${queryOf(options)}`;
      const unchanged = await callOrchestrator(target, "POST", path, parserOf(UnchangedDatabases));
      const { version: applied } = await readDiff(target);
      const back = applied === 0 ? "" : `; muster version rollback ${applied} --force brings it back`;
      print(
        options,
        { version: applied, ...unchanged },
        () => `the staged configuration is clean; ${APPLY_HINT}${back}${unchangedDatabasesText(unchanged)}`,
      );
    });
}

function databaseOption(): Option {
  return listOption(
    "--database <name>",
    "also this database of muster databases create, which otherwise stays as it is",
  );
}

function queryOf({ database = [] }: Scope): string {
  return database.map((name, i) => `${i === 0 ? "?" : "&"}database=${encodeURIComponent(name)}`).join("");
}

function unchangedDatabasesText({ unchanged_databases: names }: UnchangedDatabases): string {
  return names === undefined
    ? ""
    : `\nManaged databases are unchanged: ${escapeControls(names.join(", "))}. --database NAME includes one.`;
}

function readDiff(target: Target): Promise<VersionDiff> {
  return callOrchestrator(target, "GET", "version/diff", parserOf(VersionDiff));
}

function readVersion(target: Target, number: number): Promise<ConfigurationVersion> {
  return callOrchestrator(target, "GET", `version/${number}`, parserOf(ConfigurationVersion));
}

async function post(
  target: Target,
  options: ConnectionOptions & Scope,
  path: string,
): Promise<VersionNumber & UnchangedDatabases> {
  const { force } = options;
  const isAccepted = await reviewLosses(target, options, { method: "POST", path: `/api/v1/${path}`, force });
  return callOrchestrator(target, "POST", forcedIf(isAccepted, path), parserOf(RollbackResponse));
}

/** Returns the display names of configuration records, keyed by collection and id. */
async function fetchDisplayNames(target: Target): Promise<ReadonlyMap<string, string>> {
  const [zones, nodes] = [await listZones(target), await listNodes(target)];
  return new Map([
    ...zones.map(({ id, name }) => [`zones ${id}`, name] as const),
    ...nodes.flatMap(({ uuid, name }) => [
      [`nodes ${uuid}`, name] as const,
      [`routers ${uuid}`, name] as const,
    ]),
  ]);
}

const RECORD_LABELS: Readonly<Record<string, string>> = {
  zones: "zone",
  nodes: "node",
  replicaSets: "replica set",
  routers: "router",
  shardings: "sharding",
};

function diffTable(diff: VersionDiff, names: ReadonlyMap<string, string>): string {
  const warnings = (diff.warnings ?? []).map((text) => `warning: ${escapeControls(text)}`);
  return [changesTable(diff, names), ...warnings].join("\n");
}

function changesTable({ version, changes }: VersionDiff, names: ReadonlyMap<string, string>): string {
  const applied = version === 0 ? "no version is applied yet" : `version ${version} is applied`;
  if (changes.length === 0) return `${applied}; nothing is staged`;
  const rows = changes.map(({ what, id, op, fields }) => [
    op,
    RECORD_LABELS[what] ?? what,
    names.get(`${what} ${id}`) ?? (id === "" ? "-" : id),
    fields.join(" ") || "-",
  ]);
  return `${applied}; muster version apply would change:\n${table(["CHANGE", "WHAT", "NAME", "FIELDS"], rows)}`;
}
