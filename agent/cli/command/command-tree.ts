import type { Command } from "commander";

import { assert } from "#shared/lib/assert.ts";

/** Returns a command and all its descendants, parents first. */
export function allCommands(command: Command): readonly Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}

/** Returns the words that select a command, such as `muster zones create`. */
export function commandPath(command: Command): string {
  return command.parent === null ? command.name() : `${commandPath(command.parent)} ${command.name()}`;
}

export function subcommand(command: Command, name: string): Command {
  const found = command.commands.find((child) => child.name() === name);
  assert(found !== undefined, `unknown command ${name}`);
  return found;
}
