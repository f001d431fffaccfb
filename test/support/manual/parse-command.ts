import { CommanderError, type Command } from "commander";

import { allCommands } from "#agent/cli/command/command-tree.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { readConfig } from "#agent/config/read-config-sources.ts";

interface Parsed {
  /** The command that would run; null after help or an error. */
  readonly command: Command | null;
  readonly output: string;
  readonly error: CommanderError | null;
}

/** Runs the real parser on the words after `muster`, without the command's action. */
export function parseCommand(words: readonly string[], program = musterCommand()): Parsed {
  let command: Command | null = null;
  let output = "";
  const write = (text: string) => void (output += text);
  for (const one of allCommands(program)) {
    one.exitOverride().configureOutput({ writeOut: write, writeErr: write, getOutHelpWidth: () => 80 });
    if (one.commands.length === 0) one.action(() => void (command = one));
  }
  try {
    program.parse(words, { from: "user" });
    return { command, output, error: null };
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    return { command, output, error: error.exitCode === 0 ? null : error };
  }
}

let lenient: Command | undefined;

function lenientProgram(): Command {
  const program = musterCommand();
  for (const option of allCommands(program).flatMap(({ options }) => options)) {
    option.makeOptionMandatory(false);
    if (option.required) Object.assign(option, { required: false, optional: true });
  }
  return program;
}

const OMISSIONS = new Set(["commander.missingArgument", "commander.help"]);
const PLACEHOLDER = /'[A-Z_]+' is invalid/;

/**
 * Returns why a command quoted in prose does not parse, or null. Prose may omit arguments and required flags, and may
 * use upper-case placeholders.
 */
export function validateQuotedCommand(words: readonly string[]): string | null {
  if (words[0] === "agent") {
    const outcome = readConfig(words.slice(1), {});
    return outcome.type === "refused"
      ? (outcome.problems.find((text) => text.startsWith("--")) ?? null)
      : null;
  }
  const { error } = parseCommand(words, (lenient ??= lenientProgram()));
  return error === null || OMISSIONS.has(error.code) || PLACEHOLDER.test(error.message)
    ? null
    : error.message;
}

/** Returns the `muster` commands in a page's scripts and prose, each split into words. */
export function commandsIn(page: string): readonly (readonly string[])[] {
  const scripts = [...page.matchAll(/```sh\n([^`]*)```/g)].flatMap(([, script = ""]) =>
    script.replaceAll("\\\n", "").split("\n"),
  );
  const inText = [...page.replaceAll(/```[^`]*```/g, "").matchAll(/`((?:sudo )?muster [^`]+)`/g)];
  const lines = [...scripts, ...inText.map(([, text = ""]) => text)];
  return lines
    .flatMap((line) => line.replace(/ #.*$/, "").split(/[;|()>&]/))
    .map((part) =>
      part
        .replaceAll(/'[^']*'|"[^"]*"/g, "TEXT")
        .trim()
        .split(/\s+/),
    )
    .map((words) => (words[0] === "sudo" ? words.slice(1) : words))
    .filter(([first, second]) => first === "muster" && second !== undefined)
    .map((words) => words.slice(1));
}
