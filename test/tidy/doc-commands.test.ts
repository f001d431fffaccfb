import type { Command } from "commander";
import { expect, test } from "vitest";

import { musterCommand } from "#agent/cli/root-command.ts";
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

/** Returns the `muster` commands in a page's scripts and prose, each split into words. */
function commandsIn(page: string): readonly (readonly string[])[] {
  const scripts = [...page.matchAll(/```sh\n([^`]*)```/g)].flatMap(([, script = ""]) => script.split("\n"));
  const inText = [...page.replaceAll(/```[^`]*```/g, "").matchAll(/`((?:sudo )?muster [^`]+)`/g)];
  const lines = [...scripts, ...inText.map(([, text = ""]) => text)];
  return lines
    .flatMap((line) => line.replace(/ #.*$/, "").split(/[;|()>]/))
    .map((part) =>
      part
        .replaceAll(/'[^']*'/g, "TEXT")
        .trim()
        .split(/\s+/),
    )
    .map((words) => (words[0] === "sudo" ? words.slice(1) : words))
    .filter(([first, second]) => first === "muster" && second !== undefined)
    .map((words) => words.slice(1));
}

/** Returns an error message, or null if the CLI has the command and all its flags. */
function validateCommand(words: readonly string[]): string | null {
  let command: Command = musterCommand();
  let rest = [...words];
  for (;;) {
    const next = command.commands.find((child) => child.name() === rest[0]);
    if (next === undefined) break;
    command = next;
    rest = rest.slice(1);
  }
  // The default subcommand: for example, `muster zones` runs `muster zones list`.
  const byDefault = command.commands.find(
    (child) => child.name() === Reflect.get(command, "_defaultCommandName"),
  );
  const isGroup = command.commands.length > 0;
  if (isGroup && (byDefault === undefined || !(rest[0] ?? "--").startsWith("--"))) return "no such command";
  const known = (byDefault ?? command).options.flatMap(({ long }) => long ?? []);
  const flags = rest.filter((word) => word.startsWith("--")).map((word) => word.split("=", 1)[0] ?? "");
  const unknown = flags.filter((flag) => !known.includes(flag) && !["--help", "--version"].includes(flag));
  return unknown.length === 0 ? null : `no flag ${unknown.join(", ")}`;
}

test("the CLI has every documented command and flag", () => {
  // Skip `muster agent`, which parses its own flags.
  const named = documents.flatMap((document) =>
    commandsIn(read(document))
      .filter(([first]) => first !== "agent")
      .map((words) => ({ document, words })),
  );
  expect(named.length).toBeGreaterThan(80);
  const wrong = named.flatMap(({ document, words }) => {
    const found = validateCommand(words);
    return found === null ? [] : [`${document}: muster ${words.join(" ")}: ${found}`];
  });
  expect(wrong).toEqual([]);
});

test.each(["zoness", "zones make x", "members --jsno"])("detects the invalid command: muster %s", (line) => {
  expect(validateCommand(line.split(" "))).not.toBeNull();
});

const tests = repositoryFiles()
  .filter((path) => path.endsWith(".test.ts"))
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
