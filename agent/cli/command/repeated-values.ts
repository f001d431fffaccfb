import { isDeepStrictEqual } from "node:util";

import type { Command } from "commander";

import { printError } from "#agent/cli/output/terminal-output.ts";
import { isRecord } from "#shared/lib/json.ts";

import { allCommands } from "./command-tree.ts";

// The last of several values wins, which scripts use to override a default. The warning omits them: they may be secret.

function warn(name: string): void {
  printError(`warning: ${name} is given more than once; only the last value is used`);
}

/** Warns whenever a flag replaces a value that was given earlier on the command line. */
export function warnOfRepeatedFlags(program: Command): void {
  for (const command of allCommands(program))
    for (const option of command.options.filter(({ required, optional }) => required || optional)) {
      const flag = option.long ?? option.flags;
      let before: unknown;
      command.on(`option:${option.name()}`, () => {
        const now: unknown = command.getOptionValue(option.attributeName());
        if (isRecord(before) && isRecord(now)) {
          for (const [key, value] of Object.entries(before))
            if (!isDeepStrictEqual(value, now[key])) warn(`${flag} ${key}`);
        } else if (before !== undefined && ![before].flat().every((value) => [now].flat().includes(value)))
          warn(flag);
        before = now;
      });
    }
}

/** Like `Object.fromEntries`, with a warning for each name that loses a value. */
export function lastValues<T>(entries: readonly (readonly [string, T])[]): Record<string, T> {
  const values = Object.fromEntries(entries);
  for (const [name, value] of entries) if (!isDeepStrictEqual(value, values[name])) warn(name);
  return values;
}
