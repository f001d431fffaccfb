import { expect, test, vi } from "vitest";

import { allCommands } from "#agent/cli/command/command-tree.ts";
import { lastValues } from "#agent/cli/command/repeated-values.ts";
import { musterCommand } from "#agent/cli/root-command.ts";

/** Returns what the warnings of `work` are about. */
function warningsOf(work: () => unknown): string[] {
  using stderr = vi.spyOn(process.stderr, "write").mockReturnValue(true);
  work();
  return stderr.mock.calls.map(([line]) =>
    String(line).replace(/^muster: warning: (.*) is given more.*\n/, "$1"),
  );
}

test.each([
  ["instances create a --image x --image y", ["--image"]],
  ["instances modify a --env A=1 --env B=2 --env A=3", ["--env A"]],
  ["--url unix:a status --url unix:b", ["--url"]],
  ["instances modify a --vcpus 2 --vcpus 2 --unset A --unset B", []],
  ["users create ann --role admin", []],
  ["apply -f a -f b", []],
])("muster %s warns of %j", (line, flags) => {
  const program = musterCommand();
  for (const command of allCommands(program))
    if (command.commands.length === 0) command.action(() => undefined);
  expect(warningsOf(() => program.parse(line.split(" "), { from: "user" }))).toEqual(flags);
});

test("a repeated assignment warns, and the last one wins", () => {
  expect(
    warningsOf(() =>
      expect(
        lastValues([
          ["a", 1],
          ["b", 1],
          ["a", 2],
        ]),
      ).toEqual({ a: 2, b: 1 }),
    ),
  ).toEqual(["a"]);
});
