import { expect, test } from "vitest";

import { allCommands, commandPath } from "#agent/cli/command/command-tree.ts";
import { COMMAND_GROUPS } from "#agent/cli/help/help.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { helpText } from "#agent/config/help-text.ts";
import { parseCommand, validateQuotedCommand } from "#test/support/manual/parse-command.ts";

const program = musterCommand();
const parser = musterCommand();
const parse = (line: string) => parseCommand(line.split(" ").slice(1), parser);
const examplesIn = (help: string) => help.split(/^Examples?:$/m)[1]?.match(/(?<=^ {2})muster .*/gm) ?? [];

test("every top-level command is in exactly one group", () => {
  const names = program.commands.map((command) => command.name());
  expect(Object.values(COMMAND_GROUPS).flat().toSorted()).toEqual(names.toSorted());
});

test("the main help starts with the daily commands and lists the common flags", () => {
  const { output } = parse("muster --help");
  expect(output).toMatch(/\n\nDaily work:\n {2}status .*\n\nCommon options:.* --insecure /s);
  expect(output.split("\n").filter((line) => line.length > 80)).toEqual([]);
});

test("the orchestrator's commands are behind one line of the main help", () => {
  const listed = (line: string) =>
    parse(line).output.match(
      /(?<=^ {2}(?:muster )?)(?:nodes|replicasets|zones|routers|topology|orchestrator)(?= {2})/gm,
    );
  expect(listed("muster --help")).toEqual(["orchestrator"]);
  expect(listed("muster orchestrator --help")).toEqual([
    "nodes",
    "replicasets",
    "zones",
    "routers",
    "topology",
  ]);
});

test.each(allCommands(program).slice(1).map(commandPath))(
  "%s --help has examples that parse, and no common flags",
  (path) => {
    const { output } = parse(`${path} --help`);
    expect(output).not.toMatch(/^ {2}--(url|insecure)\b/m);
    expect(examplesIn(output)).not.toEqual([]);
    for (const example of examplesIn(output)) {
      const { command, error } = parse(example);
      expect(error).toBeNull();
      expect(command && commandPath(command)).toContain(path);
    }
  },
);

test("the example in the agent's own help parses", () => {
  expect(examplesIn(helpText()).map((line) => validateQuotedCommand(line.split(" ").slice(1)))).toEqual([
    null,
  ]);
});

test.each([
  ["muster statsu", "Did you mean status?"],
  ["muster databases crate shop", "unknown command 'crate'\n(Did you mean create?)"],
  ["muster --json zones weights lod x", "Did you mean load?"],
  ["muster backup svae x", "Did you mean save?"],
  ["muster jobs frobnicate", "Available commands: list, show, wait, cancel"],
])("%s gets a suggestion", (line, suggestion) => {
  expect(parse(line).error?.message).toContain(suggestion);
});
