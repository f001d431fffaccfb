import type { Command, Help, HelpConfiguration } from "commander";

import { allCommands, subcommand } from "#agent/cli/command/command-tree.ts";
import { EXIT_CODES_HELP } from "#agent/cli/output/exit-codes.ts";
import { printLine } from "#agent/cli/output/terminal-output.ts";
import { closestMatch } from "#shared/lib/closest-match.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { examplesOf } from "./help-examples.ts";

/** The commands that stage changes through the orchestrator's API. Few users need them, so only `muster orchestrator` lists them. */
const HAND_ASSEMBLED = "Replica sets assembled by hand";

/** The top-level commands by task, in the order of `muster --help` and of the manual page. */
export const COMMAND_GROUPS: Readonly<Record<string, readonly string[]>> = {
  "Daily work": [
    "status",
    "watch",
    "databases",
    "instances",
    "scaling-groups",
    "volumes",
    "tasks",
    "run",
    "logs",
    "events",
    "jobs",
  ],
  Configuration: ["apply", "export", "config", "images", "secrets", "certificates"],
  Hosts: [
    "members",
    "host",
    "drain",
    "undrain",
    "can-reboot",
    "restart",
    "restart-outdated",
    "role",
    "address",
    "leader",
    "remove",
    "leave",
    "groups",
  ],
  Setup: ["up", "create", "join", "token", "bootstrap", "agent", "dev", "completion"],
  Administration: [
    "cluster",
    "users",
    "audit",
    "ca",
    "networks",
    "services",
    "sharding",
    "tags",
    "orchestrator",
  ],
  "Diagnosis and recovery": ["doctor", "notify", "debug", "backup", "recover"],
  [HAND_ASSEMBLED]: ["nodes", "replicasets", "zones", "routers", "topology"],
};

/** Lists subcommands without their arguments and options. */
const NAMES_ONLY: HelpConfiguration = { subcommandTerm: (command) => command.name() };

/** Sets up the help of all commands: groups, examples, and suggestions for mistyped subcommands. */
export function configureHelp(program: Command): void {
  for (const command of allCommands(program).slice(1)) {
    command.configureHelp(NAMES_ONLY).addHelpText("after", () => footerOf(command));
    command.hook("preSubcommand", rejectUnknownSubcommand);
  }
  program.configureHelp({ formatHelp: rootHelp });
}

export function orchestratorCommand(program: Command): void {
  const list = (): string => groupSection(program, program.createHelp(), HAND_ASSEMBLED, "muster ");
  program
    .command("orchestrator")
    .description("list the commands that assemble replica sets by hand")
    .addHelpText("after", () => `\n${list()}`)
    .action(() => printLine(list()));
}

function section(
  help: Help,
  title: string,
  rows: readonly (readonly [string, string])[],
  width: number,
): string {
  return [`${title}:`, ...rows.map(([term, text]) => help.formatItem(term, width, text, help))].join("\n");
}

function groupSection(program: Command, help: Help, title: string, prefix = ""): string {
  const nameWidth = Math.max(...program.commands.map((command) => command.name().length));
  const rows = (COMMAND_GROUPS[title] ?? []).map(
    (name) => [prefix + name, subcommand(program, name).description()] as const,
  );
  return section(help, title, rows, prefix.length + nameWidth);
}

function rootHelp(program: Command, help: Help): string {
  const groups = Object.keys(COMMAND_GROUPS)
    .filter((title) => title !== HAND_ASSEMBLED)
    .map((title) => groupSection(program, help, title));
  const flags = help.visibleOptions(program).map((option) => [option.flags, option.description] as const);
  return [
    "Usage: muster [options] <command>",
    program.description(),
    ...groups,
    section(help, "Common options", flags, help.longestOptionTermLength(program, help)),
    EXIT_CODES_HELP,
    "Run `muster <command> --help` for a command's options and examples.\n",
  ].join("\n\n");
}

function footerOf(command: Command): string {
  const examples = examplesOf(command).map((example) => `  ${example}`);
  const callsAgent = allCommands(command).some(({ options }) => options.some(({ long }) => long === "--url"));
  return [
    examples.length === 1 ? "\nExample:" : "\nExamples:",
    ...examples,
    ...(callsAgent ? ["\nSee `muster --help` for the common options, such as --url and --json."] : []),
  ].join("\n");
}

/** Without this hook, Commander passes a mistyped subcommand to the default one and reports too many arguments. */
function rejectUnknownSubcommand(parent: Command, selected: Command): void {
  const [word] = parent.args;
  if (word === undefined || word.startsWith("-") || selected.registeredArguments.length > 0) return;
  if (word === selected.name()) return;
  const names = parent.commands.map((child) => child.name());
  const match = closestMatch(word, names);
  const hint = match === null ? `Available commands: ${names.join(", ")}` : `Did you mean ${match}?`;
  parent.error(`error: unknown command '${escapeControls(word)}'\n(${hint})`, {
    code: "commander.unknownCommand",
  });
}
