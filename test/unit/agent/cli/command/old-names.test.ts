import { expect, test } from "vitest";

import { musterCommand } from "#agent/cli/root-command.ts";
import { parseCommand } from "#test/support/manual/parse-command.ts";

const program = musterCommand();
const parse = (line: string) => parseCommand(line.split(" ").slice(1), program);

test.each([
  "muster authority renew",
  "muster elastic create a --image b",
  "muster version",
  "muster databases renew a --dry-run",
  "muster databases switch a",
  "muster instances backup a",
  "muster instances reboot a",
  "muster instances remake a",
  "muster instances snapshots",
  "muster replicasets master a",
  "muster replicasets promise a safe",
  "muster services clusters",
  "muster cluster set --copy-after-ms 5000",
  "muster databases create a --copies 2",
  "muster databases change a --promise=safe",
  "muster instances create a --system b",
  "muster instances replica a --anew",
  "muster replicasets create a b --master b",
])("`%s` fails, and parses with the name that the error gives", (line) => {
  const { command, error } = parse(line);
  expect([command, error?.exitCode]).toEqual([null, 1]);
  const [, old = "", current = ""] = /'(.+)' was renamed to '(.+)'$/.exec(error?.message ?? "") ?? [];
  expect(line).toContain(old);
  expect(parse(line.replace(old, current)).error).toBeNull();
});

test("an old command is recognized after a common flag", () => {
  expect(parse("muster --url unix:a instances --json backup a").error?.message).toBe(
    "error: 'muster instances backup' was renamed to 'muster instances snapshot'",
  );
});

test.each([
  "muster instances snapshot backup",
  "muster instances create a --image --system",
  "muster instances exec a -- useradd --system b",
])("an old name may be a value: %s", (line) => {
  expect(parse(line).error).toBeNull();
});

test("a command that never had an old flag reports it as unknown", () => {
  expect(parse("muster members --copies 2").error?.message).toContain("unknown option '--copies'");
});
