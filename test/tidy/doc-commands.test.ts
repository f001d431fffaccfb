import { expect, test } from "vitest";

import { allCommands, commandPath } from "#agent/cli/command/command-tree.ts";
import { musterCommand } from "#agent/cli/root-command.ts";
import { helpText } from "#agent/config/help-text.ts";
import { SETTING_KEYS } from "#agent/config/schema.ts";
import { commandsIn, validateQuotedCommand } from "#test/support/manual/parse-command.ts";
import { UNTESTED_COMMANDS } from "#test/support/manual/untested-doc-commands.ts";
import {
  blocksIn,
  mentionedIn,
  PAGES,
  printed,
  scriptsIn,
  readPage,
  withoutComment,
} from "#test/support/manual/doc-commands.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

const documents = repositoryFiles().filter((path) => path.endsWith(".md"));

function parseErrors(commands: readonly (readonly string[])[]): readonly string[] {
  return commands.flatMap((words) => {
    const error = validateQuotedCommand(words);
    return error === null ? [] : [`muster ${words.join(" ")}: ${error}`];
  });
}

test("every documented command parses", () => {
  const commands = documents.flatMap((document) => commandsIn(read(document)));
  expect(commands.length).toBeGreaterThan(80);
  expect(parseErrors(commands)).toEqual([]);
});

/** Returns the words after `start` of each line that begins with it, in a list of what the previous release showed. */
function releasedLines(file: string, start: string): readonly (readonly string[])[] {
  const lines = read(`test/package/released/${file}`).split("\n");
  return lines.map((line) => line.split(" ")).flatMap(([first, ...rest]) => (first === start ? [rest] : []));
}

test("every command in the manual of the previous release still parses", () => {
  const commands = releasedLines("manual-commands.txt", "muster");
  expect(commands.length).toBeGreaterThan(200);
  expect(parseErrors(commands)).toEqual([]);
});

test("every command and flag in the help of the previous release still exists", () => {
  const flagsByCommand = new Map<string, readonly (string | undefined)[]>(
    allCommands(musterCommand()).map((command) => [
      commandPath(command),
      command.options.flatMap(({ short, long }) => [short, long]),
    ]),
  ).set("muster agent", helpText().match(/(?<=^ {2}|, )-[\w-]+/gm) ?? []);
  const lines = releasedLines("help-names.txt", "muster");
  expect(lines.length).toBeGreaterThan(200);
  const missing = lines.flatMap((words) => {
    const path = ["muster", ...words.filter((word) => !word.startsWith("-"))].join(" ");
    const flags = flagsByCommand.get(path);
    if (flags === undefined) return [path];
    return words
      .filter((word) => word.startsWith("-") && !flags.includes(word))
      .map((flag) => `${path} ${flag}`);
  });
  expect(missing).toEqual([]);
});

test("every setting of the previous release still exists", () => {
  const keys = releasedLines("help-names.txt", "setting").flat();
  expect(keys.length).toBeGreaterThan(50);
  expect(SETTING_KEYS).toEqual(expect.arrayContaining(keys));
});

test.each(["zoness", "zones make x", "members --jsno", "agent --log-levle info"])(
  "detects the invalid command: muster %s",
  (line) => {
    expect(validateQuotedCommand(line.split(" "))).not.toBeNull();
  },
);

const tests = repositoryFiles()
  .filter((path) => path.endsWith(".test.ts") || path.startsWith("test/support/sharding/"))
  .map(read)
  .join("\n")
  .replaceAll(/^\s*\/\/.*$/gm, "");
const testedScripts = [...tests.matchAll(/\bprinted\(\s*"([^"]+)",\s*"([^"]+)"/g)];
const testedInline = [...tests.matchAll(/\bmentioned\(\s*"([^"]+)"/g)].map(([, command]) => command);
const exempt = UNTESTED_COMMANDS.flatMap(({ commands }) => commands);

/** Returns the page's scripts and inline commands that no test runs. */
function untestedCommands(page: string, text: string): readonly string[] {
  const beginnings = testedScripts.flatMap(([, from, beginning = ""]) => (from === page ? [beginning] : []));
  return [
    ...scriptsIn(text).filter((script) => !beginnings.some((one) => script.startsWith(one))),
    ...mentionedIn(text).filter((command) => !testedInline.includes(command) && !exempt.includes(command)),
  ];
}

test.each(PAGES)("a test runs each command of %s (see test/support/manual/doc-commands.ts)", (page) => {
  expect(untestedCommands(page, readPage(page))).toEqual([]);
});

test("every command that a test takes from the manual is there", () => {
  const inline = PAGES.flatMap((page) => mentionedIn(readPage(page)));
  expect(testedInline.filter((command = "") => !inline.includes(command))).toEqual([]);
  for (const [, page = "", beginning = ""] of testedScripts)
    expect.soft(() => printed(page, beginning)).not.toThrow();
});

test.each([
  "```sh\nmuster zones\n```",
  "1. Then:\n   ```bash\n   muster zones\n   ```",
  "```sh\nnpm ci\nmuster zones\n```",
  "| to look | ``a `b` c``, `muster zones` |",
  "Run `systemctl mask muster`.",
])("detects an untested command in %j", (text) => {
  expect(untestedCommands("START", text)).toHaveLength(1);
});

test("every exempt command is documented and not run by a test", () => {
  const all = PAGES.map(readPage).flatMap((text) => [
    ...blocksIn(text).flatMap((block) => block.split("\n").map(withoutComment)),
    ...mentionedIn(text),
  ]);
  expect(exempt.filter((command) => !all.includes(command) || testedInline.includes(command))).toEqual([]);
});
