import { parseSync, Visitor } from "rolldown/utils";
import { expect, test } from "vitest";

import { commandsIn, validateQuotedCommand } from "#test/support/manual/parse-command.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

/** Stands for a value that a message inserts. */
const INSERTED = "INSERTED";

/** Returns the strings of a module. A remedy's command, and the content of a `<code>` element, get backticks. */
function textsOf(path: string, source: string): string[] {
  const texts: string[] = [];
  const marked = source
    .replaceAll(/(?<=\b(?:command:|command =)\s+["`])(?=muster )/g, "\\`")
    .replaceAll(/(?<=\breturn remedy\(\s*["`])/g, "\\`muster ")
    .replaceAll(/(?<=<code>)(?=muster )/g, "`");
  new Visitor({
    Literal: ({ value }) => void texts.push(String(value)),
    TemplateLiteral: ({ quasis }) => void texts.push(quasis.map(({ value }) => value.cooked).join(INSERTED)),
    JSXText: ({ value }) => void texts.push(value),
  }).visit(parseSync(path, marked).program);
  return texts.map((text) => (text.startsWith("`") ? `${text}\`` : text));
}

function advisedCommands(path: string, source: string): readonly (readonly string[])[] {
  return textsOf(path, source).flatMap((text) => commandsIn(text.replaceAll(/<\w+>/g, INSERTED)));
}

/** An inserted value may be a subcommand or a flag, so an error that names it, or counts it as an argument, is none. */
function errorOf(words: readonly string[]): string[] {
  const error = validateQuotedCommand(words);
  const isInconclusive =
    error?.includes(INSERTED) || (error?.includes("too many") && words.some((one) => one.includes(INSERTED)));
  return error === null || isInconclusive ? [] : [`muster ${words.join(" ")}: ${error}`];
}

test("every command that a message, a remedy or the dashboard advises parses", () => {
  const commands = repositoryFiles()
    .filter((path) => /^(agent|shared|web)\/.*\.tsx?$/.test(path))
    .map((path) => [path, read(path)] as const)
    .filter(([, source]) => source.includes("muster "))
    .flatMap(([path, source]) => advisedCommands(path, source));
  expect(commands.length).toBeGreaterThan(300);
  expect(commands.flatMap(errorOf)).toEqual([]);
});

test.each([
  'const text = "Back up now with `muster instances backup NAME`.";',
  "const issue = { command: `muster elastic recover ${name}` };",
  "function f() { return remedy(`databases change ${name} --promise safe`); }",
  "const hint = <code>muster databases lst</code>;",
])("detects the wrong advice in %s", (source) => {
  expect(advisedCommands("a.tsx", source).flatMap(errorOf)).toHaveLength(1);
});
