import type { Command } from "commander";

import { EXIT_CODES_HELP } from "#agent/cli/exit-codes.ts";

// Generates the man page from the command definitions, so that it cannot go stale.

/** Returns the `muster(1)` man page as roff source. */
export function manualPage(muster: Command, version: string): string {
  const commands = leavesOf(muster).flatMap(({ path, command }) => [
    ".TP",
    `.B muster ${roff([...path, usageOf(command)].join(" ").trim())}`,
    roff(sentence(command.description())),
    ...command.options
      .filter(({ long }) => !COMMON.has(long ?? ""))
      .flatMap((option) => [".br", `\\fB${roff(option.flags)}\\fR: ${roff(option.description)}`]),
  ]);
  const common = [...COMMON].flatMap(([flag, about]) => [".TP", `.B ${roff(flag)}`, roff(about)]);
  return `${[
    `.TH MUSTER 1 "" "muster ${version}" "User Commands"`,
    ".SH NAME",
    "muster \\- make one cluster of Linux hosts",
    ".SH SYNOPSIS",
    ".B muster",
    "\\fICOMMAND\\fR [\\fIOPTION\\fR...]",
    ".SH DESCRIPTION",
    "An agent runs on every host, as a service. This command asks the one on this host through its unix socket, or any other by its URL.",
    ".SH COMMANDS",
    ...commands,
    ".SH OPTIONS OF ALL COMMANDS THAT ASK AN AGENT",
    ...common,
    ".SH EXIT STATUS AND ENVIRONMENT",
    ".nf",
    ...EXIT_CODES_HELP.trim().split("\n").map(roff),
    ".fi",
    ".SH FILES",
    ".TP",
    ".B /etc/muster/muster.json",
    "Settings of the agent; \\fBmuster agent \\-\\-help\\fR lists them.",
    ".TP",
    ".B /var/lib/muster",
    "All that the agent keeps.",
    ".TP",
    ".B /run/muster/muster.sock",
    "Where root and the group muster ask the agent without a password.",
    ".SH SEE ALSO",
    ".BR systemctl (1),",
    "the pages in /usr/share/doc/muster",
  ].join("\n")}\n`;
}

const COMMON: ReadonlyMap<string, string> = new Map([
  ["--url", "the agent to ask: https://…, http://… or unix:PATH"],
  ["--user", "user name"],
  ["--password-file", "file with the user's password; - reads it from the input"],
  ["--login-token-file", "file with a login token, in place of a user"],
  ["--ca", "file with what muster authority prints, or with the agent's own certificate"],
  ["--timeout", "give up after so long, such as 30s or 5m; what was ordered goes on"],
  ["--insecure", "accept a self-signed certificate"],
  ["--json", "print JSON"],
]);

interface Leaf {
  readonly path: readonly string[];
  readonly command: Command;
}

function leavesOf(command: Command, path: readonly string[] = []): readonly Leaf[] {
  if (command.commands.length === 0) return [{ path, command }];
  return command.commands.flatMap((child) => leavesOf(child, [...path, child.name()]));
}

function usageOf(command: Command): string {
  return command.registeredArguments
    .map((argument) => {
      const name = `${argument.name()}${argument.variadic ? "..." : ""}`;
      return argument.required ? name.toUpperCase() : `[${name.toUpperCase()}]`;
    })
    .join(" ");
}

function sentence(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
}

/** Escapes text for roff. */
function roff(text: string): string {
  return text
    .replaceAll("\\", "\\e")
    .replaceAll("-", "\\-")
    .replaceAll("…", "...")
    .replace(/^([.'])/, "\\&$1");
}
