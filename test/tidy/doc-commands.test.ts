import { expect, test } from "vitest";

import { commandsIn, validateQuotedCommand } from "#test/support/manual/parse-command.ts";
import { UNTESTED_COMMANDS } from "#test/support/manual/untested-doc-commands.ts";
import {
  blocksIn,
  mentionedIn,
  PAGES,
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

test("every command in the manuals of the released versions still parses", () => {
  const lines = read("test/package/released/manual-commands.txt").match(/(?<=^muster ).*/gm) ?? [];
  expect(lines.length).toBeGreaterThan(80);
  expect(parseErrors(lines.map((line) => line.split(" ")))).toEqual([]);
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
