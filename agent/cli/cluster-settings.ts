import { Option, type Command } from "commander";

import {
  HostSettingsList,
  SettingsHistory,
  SettingsOutcome,
  StoredSettings,
} from "#shared/contract/settings.ts";
import type { Method } from "#shared/contract/native-request.ts";
import { closestMatch } from "#shared/lib/closest-match.ts";

import { callAndParse, CliError, parserOf, type Target } from "./api-client.ts";
import { forcedPathIf, reviewLosses } from "./confirm-data-loss.ts";
import {
  clientCommand,
  fetchAndPrint,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
} from "./connection-options.ts";
import {
  differencesOf,
  formatDifferences,
  formatEffective,
  formatHistory,
  formatOutcome,
  formatStored,
} from "./format-settings.ts";
import { lastValues } from "./repeated-values.ts";

const PATH = "/muster/v1/settings";

interface Options extends ConnectionOptions {
  readonly group?: string;
  readonly host?: string;
  readonly force?: true;
  readonly skipUnreachable?: true;
}

/** Registers the subcommands of `muster config` that work on the whole cluster. */
export function settingsCommands(config: Command): void {
  withScope(clientCommand(config, "set", "set settings for the cluster, a host group or a host"))
    .argument("<settings...>", "KEY=VALUE; separate the items of a list with commas")
    .action((assignments: readonly string[], options: Options) =>
      change(assignments.map(splitAssignment), options),
    );

  withScope(clientCommand(config, "unset", "remove settings of the cluster, a host group or a host"))
    .argument("<keys...>")
    .action((keys: readonly string[], options: Options) =>
      change(
        keys.map((key) => [key, null]),
        options,
      ),
    );

  clientCommand(config, "get", "show the value and origin of a host's settings")
    .argument("[keys...]", "settings or sections, such as log.level or database (default: all)")
    .option("--host <host>", "host to show (default: the agent's own)")
    .action(get);

  clientCommand(config, "list", "list the settings that are stored for the cluster, groups and hosts").action(
    fetchAndPrint((target) => callAndParse(target, "GET", PATH, parserOf(StoredSettings)), formatStored),
  );

  clientCommand(config, "diff", "show the settings in which hosts differ").action(
    fetchAndPrint(
      async (target) => differencesOf(await readEffective(target, "?all=true")),
      formatDifferences,
    ),
  );

  clientCommand(config, "history", "list the latest changes of settings").action(
    fetchAndPrint(readHistory, formatHistory),
  );

  withOverrides(clientCommand(config, "rollback", "restore the settings of an earlier revision"))
    .argument(
      "[revision]",
      "revision to restore (default: the previous one)",
      wholeNumber(0, Number.MAX_SAFE_INTEGER),
    )
    .action(async (given: number | undefined, options: Options) => {
      const target = await targetOf(options);
      const revision = given ?? (await readHistory(target)).revisions[1]?.revision ?? 0;
      await submit(target, { method: "POST", path: `${PATH}/rollback`, fields: { revision } }, options);
    });
}

function withOverrides(command: Command): Command {
  return command
    .option("--skip-unreachable", "commit the change even if some hosts cannot be reached to validate it")
    .option("--force", "accept that backups expire sooner, or are no longer encrypted");
}

function withScope(command: Command): Command {
  return withOverrides(command)
    .option("--group <group>", "only for the hosts of this group")
    .addOption(new Option("--host <host>", "only for this host").conflicts("group"));
}

function splitAssignment(text: string): readonly [string, string] {
  const at = text.indexOf("=");
  if (at < 1) throw new CliError(`${text} is not KEY=VALUE, such as log.level=debug`);
  return [text.slice(0, at), text.slice(at + 1)];
}

async function change(
  entries: readonly (readonly [string, string | null])[],
  options: Options,
): Promise<void> {
  const fields = { settings: lastValues(entries), group: options.group, host: options.host };
  await submit(await targetOf(options), { method: "PATCH", path: PATH, fields }, options);
}

async function submit(
  target: Target,
  { method, path, fields }: { readonly method: Method; readonly path: string; readonly fields: object },
  options: Options,
): Promise<void> {
  const body = { ...fields, skip_unreachable: options.skipUnreachable };
  const isAccepted = await reviewLosses(target, options, {
    method,
    path,
    body,
    force: options.force,
    warns: true,
  });
  const outcome = await callAndParse(
    target,
    method,
    forcedPathIf(isAccepted, path),
    parserOf(SettingsOutcome),
    body,
  );
  print(options, outcome, () => formatOutcome(outcome));
}

async function get(names: readonly string[], options: Options): Promise<void> {
  const query = options.host === undefined ? "" : `?host=${encodeURIComponent(options.host)}`;
  const { hosts, unreachable } = await readEffective(await targetOf(options), query);
  const [host] = hosts;
  if (host === undefined) throw new CliError(`${unreachable.join()} does not respond`);
  const selected = names.flatMap((name) => {
    const found = host.settings.filter(({ key }) => `${key}.`.startsWith(`${name.trim().toLowerCase()}.`));
    if (found.length > 0) return found;
    const match = closestMatch(
      name,
      host.settings.map(({ key }) => key),
    );
    throw new CliError(`${name} is not a known setting${match === null ? "" : `; did you mean ${match}?`}`);
  });
  const shown = names.length === 0 ? host : { ...host, settings: selected };
  print(options, shown, () => formatEffective(shown));
}

function readEffective(target: Target, query: string): Promise<HostSettingsList> {
  return callAndParse(target, "GET", `${PATH}/effective${query}`, parserOf(HostSettingsList));
}

function readHistory(target: Target): Promise<SettingsHistory> {
  return callAndParse(target, "GET", `${PATH}/history`, parserOf(SettingsHistory));
}
