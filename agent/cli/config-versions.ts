import type { Command, Option } from "commander";

import { checked } from "#shared/contract/check.ts";
import {
  FrozenVersion,
  RolledBack,
  Spared,
  VersionDiff,
  VersionNumber,
} from "#shared/contract/orchestrator.ts";
import { visible } from "#shared/lib/visible.ts";

import { NoAnswer, type Target } from "./client.ts";
import { connecting, listOption, print, targetOf, wholeNumber, type Connection } from "./connection.ts";
import { listNodes } from "./nodes.ts";
import { frozenTable } from "./frozen-version.ts";
import { forcedIf, reviewLosses } from "./losses.ts";
import { ask, NEXT_APPLY } from "./orchestrator.ts";
import { table } from "./print.ts";
import { listZones } from "./zones.ts";

const VERSIONS_MAX = Number.MAX_SAFE_INTEGER;

interface Scope {
  readonly database?: readonly string[];
  readonly force?: true;
}

/**
 * Registers `muster version diff`, `show`, `apply`, `rollback` and `clean`, which manage versions of the database
 * configuration, not of the software.
 */
export function versionCommands(program: Command): void {
  const version = program
    .command("version")
    .description("compare, show, apply and roll back the configuration of the database nodes");

  connecting(
    version
      .command("diff", { isDefault: true })
      .description("show which version is applied, and what the next one would change"),
  ).action(async (options: Connection) => {
    const target = await targetOf(options);
    const diff = await readDiff(target);
    const names = options.json === true ? new Map<string, string>() : await namesIn(target);
    print(options, diff, () => diffTable(diff, names));
  });

  connecting(version.command("show").description("show a whole version; the newest 16 are kept"))
    .argument("[version]", "its number; the applied one when left out", wholeNumber(1, VERSIONS_MAX))
    .action(async (number: number | undefined, options: Connection) => {
      const target = await targetOf(options);
      const shown = number ?? (await ask(target, "GET", "version", asNumber)).version;
      if (shown === 0) throw new NoAnswer("no version is applied yet; muster version apply makes the first");
      const found = await readVersion(target, shown);
      print(options, found, () => frozenTable(found));
    });

  connecting(version.command("apply").description("make the staged changes the next version"))
    .option("--force", "also when that removes a managed database, or evicts data")
    .action(async (options: Connection & Scope) => {
      const made = await post(await targetOf(options), options, "version");
      print(options, made, () => `version ${made.version} is applied`);
    });

  connecting(version.command("rollback").description("bring an older version back, as a new one"))
    .argument("<version>", "its number", wholeNumber(1, VERSIONS_MAX))
    .addOption(databaseOption())
    .option("--force", "also when staged changes or data are lost")
    .action(async (number: number, options: Connection & Scope) => {
      const target = await targetOf(options);
      const staged = options.force === true ? 0 : (await readDiff(target)).changes.length;
      if (staged > 0) {
        await readVersion(target, number); // Report a nonexistent version before warning about staged changes.
        throw new NoAnswer(
          `${staged === 1 ? "a staged change" : `${staged} staged changes`} would be lost; muster version diff shows them, --force rolls back all the same`,
        );
      }
      const made = await post(target, options, `version/${number}/rollback${queryOf(options)}`);
      print(
        options,
        made,
        () => `version ${made.version} is applied, which is version ${number} again${sparedText(made)}`,
      );
    });

  connecting(
    version.command("clean").description("stage a configuration without replica sets, routers and sharding"),
  )
    .option("--nodes", "without the registered nodes, too")
    .addOption(databaseOption())
    .action(async (options: Connection & Scope & { nodes?: true }) => {
      const target = await targetOf(options);
      const path = `${options.nodes === true ? "clean/all" : "clean/cfg"}${queryOf(options)}`;
      const spared = await ask(target, "POST", path, (data) => checked(Spared, data));
      const { version: applied } = await readDiff(target);
      const back = applied === 0 ? "" : `; muster version rollback ${applied} --force brings it back`;
      print(
        options,
        { version: applied, ...spared },
        () => `the staged configuration is clean; ${NEXT_APPLY}${back}${sparedText(spared)}`,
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

function sparedText({ unchanged_databases: names }: Spared): string {
  return names === undefined
    ? ""
    : `\nManaged databases are unchanged: ${visible(names.join(", "))}. --database NAME includes one.`;
}

function readDiff(target: Target): Promise<VersionDiff> {
  return ask(target, "GET", "version/diff", (data) => checked(VersionDiff, data));
}

function readVersion(target: Target, number: number): Promise<FrozenVersion> {
  return ask(target, "GET", `version/${number}`, (data) => checked(FrozenVersion, data));
}

async function post(
  target: Target,
  options: Connection & Scope,
  path: string,
): Promise<VersionNumber & Spared> {
  const isAccepted = await reviewLosses(target, options, {
    method: "POST",
    path: `/api/v1/${path}`,
    force: options.force,
  });
  return ask(target, "POST", forcedIf(isAccepted, path), (data) => checked(RolledBack, data));
}

function asNumber(data: unknown): VersionNumber | null {
  return checked(VersionNumber, data);
}

/** Returns the display names of configuration records, keyed by collection and id. */
async function namesIn(target: Target): Promise<ReadonlyMap<string, string>> {
  const [zones, nodes] = [await listZones(target), await listNodes(target)];
  return new Map([
    ...zones.map(({ id, name }) => [`zones ${id}`, name] as const),
    ...nodes.flatMap(({ uuid, name }) => [
      [`nodes ${uuid}`, name] as const,
      [`routers ${uuid}`, name] as const,
    ]),
  ]);
}

const WORDS: Readonly<Record<string, string>> = {
  zones: "zone",
  nodes: "node",
  replicaSets: "replica set",
  routers: "router",
  shardings: "sharding",
};

function diffTable(diff: VersionDiff, names: ReadonlyMap<string, string>): string {
  const warnings = (diff.warnings ?? []).map((text) => `warning: ${visible(text)}`);
  return [changesTable(diff, names), ...warnings].join("\n");
}

function changesTable({ version, changes }: VersionDiff, names: ReadonlyMap<string, string>): string {
  const applied = version === 0 ? "no version is applied yet" : `version ${version} is applied`;
  if (changes.length === 0) return `${applied}; nothing is staged`;
  const rows = changes.map(({ what, id, op, fields }) => [
    op,
    WORDS[what] ?? what,
    names.get(`${what} ${id}`) ?? (id === "" ? "-" : id),
    fields.join(" ") || "-",
  ]);
  return `${applied}; muster version apply would change:\n${table(["CHANGE", "WHAT", "NAME", "FIELDS"], rows)}`;
}
