import { Option, type Command } from "commander";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  fetchAndPrint,
  print,
  targetOf,
  wholeNumber,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { lastValues } from "#agent/cli/command/repeated-values.ts";
import { forcedIf, nativeRequest, type NativeRequest } from "#shared/contract/native-request.ts";
import type { SettingsHistory } from "#shared/contract/settings.ts";
import { closestMatch } from "#shared/lib/closest-match.ts";

import {
  differencesOf,
  formatDifferences,
  formatEffective,
  formatHistory,
  formatOutcome,
  formatStored,
} from "./format-settings.ts";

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
    fetchAndPrint((target) => callApi(target, "GET /settings"), formatStored),
  );

  clientCommand(config, "diff", "show the settings in which hosts differ").action(
    fetchAndPrint(
      async (target) =>
        differencesOf(await callApi(target, "GET /settings/effective", { query: { all: true } })),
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
      const body = { revision, skip_unreachable: options.skipUnreachable };
      await submit(target, nativeRequest("POST /settings/rollback", { body }), options);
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
  const { group, host, skipUnreachable } = options;
  const body = { settings: lastValues(entries), group, host, skip_unreachable: skipUnreachable };
  await submit(await targetOf(options), nativeRequest("PATCH /settings", { body }), options);
}

async function submit(
  target: Target,
  request: NativeRequest<"PATCH /settings" | "POST /settings/rollback">,
  options: Options,
): Promise<void> {
  const isAccepted = await reviewLosses(target, options, { ...request, force: options.force, warns: true });
  const outcome = await sendRequest(target, forcedIf(isAccepted, request));
  print(options, outcome, () => formatOutcome(outcome));
}

async function get(names: readonly string[], options: Options): Promise<void> {
  const { hosts, unreachable } = await callApi(await targetOf(options), "GET /settings/effective", {
    query: { host: options.host },
  });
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

function readHistory(target: Target): Promise<SettingsHistory> {
  return callApi(target, "GET /settings/history");
}
