import type { Command, Option } from "commander";

import { CliError, parserOf, type Target } from "#agent/cli/client/api-client.ts";
import { callOrchestrator, APPLY_HINT } from "#agent/cli/client/orchestrator-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  listOption,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
  clientCommand,
  defaultCommand,
} from "#agent/cli/command/connection-options.ts";
import { table } from "#agent/cli/output/format-table.ts";
import { forcedIf } from "#shared/contract/native-request.ts";
import {
  ConfigurationVersion,
  RollbackResponse,
  UnchangedDatabases,
  VersionDiff,
  VersionNumber,
} from "#shared/contract/tarantool-orchestrator.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { listNodes } from "./database-nodes.ts";
import { configVersionTable } from "./format-config-version.ts";
import { listZones } from "./zones.ts";

const VERSIONS_MAX = Number.MAX_SAFE_INTEGER;

interface Scope {
  readonly database?: readonly string[];
  readonly force?: true;
}

/** Registers `muster topology`, which manages versions of the database configuration. */
export function versionCommands(program: Command): void {
  const version = program
    .command("topology")
    .description("review, apply and roll back database topology changes");

  defaultCommand(version, "diff", "show the applied topology version and the staged changes").action(
    async (options: ConnectionOptions) => {
      const target = await targetOf(options);
      const diff = await readDiff(target);
      const names = options.json === true ? new Map<string, string>() : await fetchDisplayNames(target);
      print(options, diff, () => diffTable(diff, names));
    },
  );

  clientCommand(version, "show", "show a topology version in full; the latest 16 are kept")
    .argument(
      "[version]",
      "topology version number (default: the applied version)",
      wholeNumber(1, VERSIONS_MAX),
    )
    .action(async (number: number | undefined, options: ConnectionOptions) => {
      const target = await targetOf(options);
      const selected =
        number ?? (await callOrchestrator(target, "GET", "version", parserOf(VersionNumber))).version;
      if (selected === 0)
        throw new CliError(
          "no topology version is applied yet; run `muster topology apply` to create the first",
        );
      const found = await readVersion(target, selected);
      print(options, found, () => configVersionTable(found));
    });

  clientCommand(version, "apply", "apply the staged changes as a new topology version")
    .option(
      "--force",
      "apply even if the changes evict data, strand or double buckets, or remove a database created by `muster databases create`",
    )
    .action(async (options: ConnectionOptions & Scope) => {
      const created = await post(await targetOf(options), options, "version");
      print(options, created, () => `topology version ${created.version} is applied`);
    });

  clientCommand(version, "rollback", "restore an earlier topology version as a new version")
    .argument("<version>", "topology version number", wholeNumber(1, VERSIONS_MAX))
    .addOption(databaseOption())
    .option("--force", "roll back even if staged changes or data would be lost")
    .action(async (number: number, options: ConnectionOptions & Scope) => {
      const target = await targetOf(options);
      const staged = options.force === true ? 0 : (await readDiff(target)).changes.length;
      if (staged > 0) {
        await readVersion(target, number); // Report a nonexistent version before warning about staged changes.
        throw new CliError(
          `${staged === 1 ? "a staged change" : `${staged} staged changes`} would be lost; review with \`muster topology diff\`, or use --force to roll back anyway`,
        );
      }
      const created = await post(target, options, `version/${number}/rollback${queryOf(options)}`);
      print(
        options,
        created,
        () =>
          `topology version ${created.version} is applied (a rollback to version ${number})${unchangedDatabasesText(created)}`,
      );
    });

  clientCommand(version, "clean", "stage the removal of replica sets, routers and sharding from the topology")
    .option("--nodes", "also unregister the database nodes")
    .addOption(databaseOption())
    .action(async (options: ConnectionOptions & Scope & { nodes?: true }) => {
      const target = await targetOf(options);
      const path = `${options.nodes === true ? "clean/all" : "clean/cfg"}${queryOf(options)}`;
      const unchanged = await callOrchestrator(target, "POST", path, parserOf(UnchangedDatabases));
      const { version: applied } = await readDiff(target);
      const back = applied === 0 ? "" : `; to undo, run \`muster topology rollback ${applied} --force\``;
      print(
        options,
        { version: applied, ...unchanged },
        () => `cleared the staged topology; ${APPLY_HINT}${back}${unchangedDatabasesText(unchanged)}`,
      );
    });
}

function databaseOption(): Option {
  return listOption(
    "--database <name>",
    "also change this database; by default, databases created by `muster databases create` are skipped",
  );
}

function queryOf({ database = [] }: Scope): string {
  return database.map((name, i) => `${i === 0 ? "?" : "&"}database=${encodeURIComponent(name)}`).join("");
}

function unchangedDatabasesText({ unchanged_databases: names }: UnchangedDatabases): string {
  return names === undefined
    ? ""
    : `\nDatabases created by \`muster databases create\` are unchanged: ${escapeControls(names.join(", "))}. Use --database NAME to include one.`;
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
  return callOrchestrator(target, "POST", forcedIf(isAccepted, { path }).path, parserOf(RollbackResponse));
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
const FIELD_LABELS: Readonly<Record<string, string>> = {
  master: "primary",
  promise: "durability",
  copies: "replicas",
};

function diffTable(diff: VersionDiff, names: ReadonlyMap<string, string>): string {
  const warnings = (diff.warnings ?? []).map((text) => `warning: ${escapeControls(text)}`);
  return [changesTable(diff, names), ...warnings].join("\n");
}

function changesTable({ version, changes }: VersionDiff, names: ReadonlyMap<string, string>): string {
  const applied =
    version === 0 ? "no topology version is applied yet" : `topology version ${version} is applied`;
  if (changes.length === 0) return `${applied}; nothing is staged`;
  const rows = changes.map(({ what, id, op, fields }) => [
    op,
    RECORD_LABELS[what] ?? what,
    names.get(`${what} ${id}`) ?? (id === "" ? "-" : id),
    fields.map((field) => FIELD_LABELS[field] ?? field).join(" ") || "-",
  ]);
  return `${applied}; \`muster topology apply\` would change:\n${table(["CHANGE", "TYPE", "NAME", "FIELDS"], rows)}`;
}
