import type { Command, Option } from "commander";

import { allCommands, commandPath, subcommand } from "#agent/cli/command/command-tree.ts";
import { EXIT_CODES_HELP } from "#agent/cli/output/exit-codes.ts";
import { examplesOf } from "#agent/cli/help/help-examples.ts";
import { COMMAND_GROUPS } from "#agent/cli/help/help.ts";
import { describeSetting } from "#agent/config/help-text.ts";
import { flagOf, SETTING_KEYS, variableOf } from "#agent/config/schema.ts";

// Generates the man pages from the command and setting definitions, so that they cannot go stale.

/** Returns the roff source of each man page, by its path below `/usr/share/man`. */
export function manualPages(muster: Command, version: string): ReadonlyMap<string, string> {
  const page = (name: string, section: number, summary: string, body: readonly string[]) => {
    const title = `.TH ${roff(name.toUpperCase())} ${section} "" "muster ${version}" "Muster Manual"`;
    // `.nh` and `.ad l` turn off hyphenation and justification, which would split flags and paths.
    const lines = [title, ".nh", ".ad l", ".SH NAME", roff(`${name} - ${summary}`), ...body];
    return [`man${section}/${name}.${section}`, `${lines.join("\n")}\n`] as const;
  };
  return new Map([
    page("muster", 1, "turn a set of Linux hosts into one cluster", overview(muster)),
    ...muster.commands.map((command) =>
      page(`muster-${command.name()}`, 1, command.description(), commandReference(command)),
    ),
    page("muster.json", 5, "settings of the muster agent", settingsReference()),
  ]);
}

function overview(muster: Command): readonly string[] {
  return [
    ".SH SYNOPSIS",
    "\\fBmuster\\fR \\fICOMMAND\\fR [\\fIOPTION\\fR...]",
    ".SH DESCRIPTION",
    "An agent runs on every host as a systemd service. This client connects to the local agent through its Unix socket, or to any agent by URL.",
    ".SH COMMANDS",
    ...Object.entries(COMMAND_GROUPS).flatMap(([title, names]) => [
      `.SS ${roff(title)}`,
      ...names.flatMap((name) => item(`muster-${name}(1)`, subcommand(muster, name).description())),
    ]),
    ".SH COMMON OPTIONS",
    ...muster.options.flatMap(({ flags, description }) => item(flags, description)),
    ".SH EXIT STATUS AND ENVIRONMENT",
    ...verbatim(EXIT_CODES_HELP.split("\n")),
    ".SH FILES",
    ...item("/etc/muster/muster.json", "The agent's settings."),
    ...item("/var/lib/muster", "The agent's data directory."),
    ...item(
      "/run/muster/muster.sock",
      "The API socket. Root and the group muster use it without a password.",
    ),
    ".SH SEE ALSO",
    "\\fBmuster.json\\fR(5), and the manual in /usr/share/doc/muster",
  ];
}

function commandReference(parent: Command): readonly string[] {
  const help = parent.createHelp();
  const optionItem = (option: Option) =>
    option.hidden ? [] : item(option.flags, help.optionDescription(option));
  return [
    ".SH DESCRIPTION",
    ...allCommands(parent)
      .filter(({ commands }) => commands.length === 0)
      .flatMap((command) => [
        `.SS ${roff(`${commandPath(command)} ${command.usage()}`)}`,
        roff(sentence(command.description())),
        ...command.registeredArguments.flatMap((argument) =>
          item(argument.name(), help.argumentDescription(argument)),
        ),
        ...command.options.flatMap(optionItem),
        ...examplesOf(command).flatMap((example) => item("Example:", example)),
      ]),
    ".SH SEE ALSO",
    "\\fBmuster\\fR(1) for the common options, \\fBmuster.json\\fR(5) for the agent's settings and flags",
  ];
}

function settingsReference(): readonly string[] {
  return [
    ".SH DESCRIPTION",
    "The agent reads /etc/muster/muster.json at startup. The file is JSON and may contain comments.",
    "Environment variables override the file, and flags of \\fBmuster agent\\fR override both.",
    ".SH SETTINGS",
    ...SETTING_KEYS.flatMap((key) =>
      item(`${key}, ${variableOf(key)}, ${flagOf(key)}`, describeSetting(key)),
    ),
    ".SH SEE ALSO",
    "\\fBmuster\\fR(1), \\fBmuster\\-config\\fR(1)",
  ];
}

function item(term: string, text: string): readonly string[] {
  return text === "" ? [] : [".TP", `\\fB${roff(term)}\\fR`, roff(text)];
}

function verbatim(lines: readonly string[]): readonly string[] {
  return [".nf", ...lines.map(roff), ".fi"];
}

function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Escapes text for roff, and sets commands in backticks in bold. */
function roff(text: string): string {
  return text
    .replaceAll("\\", "\\e")
    .replaceAll("-", "\\-")
    .replaceAll("…", "...")
    .replaceAll(/`([^`]+)`/g, "\\fB$1\\fR")
    .replace(/^([.'])/, "\\&$1");
}
