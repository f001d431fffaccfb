import type { Command } from "commander";

import { allCommands, commandPath } from "./command-tree.ts";

/** Maps renamed commands to their released names. */
const COMMANDS: Readonly<Record<string, string>> = {
  "muster ca": "authority",
  "muster scaling-groups": "elastic",
  "muster topology": "version",
  "muster databases resync": "renew",
  "muster databases switchover": "switch",
  "muster instances rebuild": "remake",
  "muster replicasets durability": "promise",
  "muster replicasets primary": "master",
  "muster services groups": "clusters",
};

/** Maps renamed flags to their released names. */
const FLAGS: Readonly<Record<string, string>> = {
  "--durability": "--promise",
  "--image": "--system",
  "--primary": "--master",
  "--rebuild-after-ms": "--copy-after-ms",
  "--replicas": "--copies",
  "--resync": "--anew",
};

/** Keeps the released names of commands and flags working. Help shows only the current names. */
export function addLegacyAliases(program: Command): void {
  for (const command of allCommands(program)) {
    const alias = COMMANDS[commandPath(command)];
    if (alias !== undefined) command.alias(alias);
    for (const option of command.options) {
      const flag = FLAGS[option.long ?? ""];
      // Commander accepts a second long flag in place of the short one.
      if (flag !== undefined) option.short = flag;
    }
  }
}
