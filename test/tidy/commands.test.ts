import type { Command } from "commander";
import { expect, test } from "vitest";

import { musterCommand } from "#agent/cli/program.ts";
import { read, repositoryFiles } from "#test/tidy/files.ts";

const documents = repositoryFiles().filter((path) => path.endsWith(".md"));

/** The commands of `muster` that a page has, in its scripts and in its text, each as words. */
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

/** What is wrong with a command; null when the program knows it and all of its flags. */
function complaint(words: readonly string[]): string | null {
  let command: Command = musterCommand();
  let rest = [...words];
  for (;;) {
    const next = command.commands.find((child) => child.name() === rest[0]);
    if (next === undefined) break;
    command = next;
    rest = rest.slice(1);
  }
  // What runs without a word of its own, such as `muster zones` for `muster zones list`.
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

test("the command line knows every command and flag that a page names", () => {
  // The agent reads its own flags.
  const named = documents.flatMap((document) =>
    commandsIn(read(document))
      .filter(([first]) => first !== "agent")
      .map((words) => ({ document, words })),
  );
  expect(named.length).toBeGreaterThan(80);
  const wrong = named.flatMap(({ document, words }) => {
    const found = complaint(words);
    return found === null ? [] : [`${document}: muster ${words.join(" ")}: ${found}`];
  });
  expect(wrong).toEqual([]);
});

test.each(["zoness", "zones make x", "members --jsno"])("it would not know: muster %s", (line) => {
  expect(complaint(line.split(" "))).not.toBeNull();
});
