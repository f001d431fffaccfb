import { expect, test } from "vitest";

import { writeCommandClassifier } from "#shared/databases/proxy/redis-write-commands.ts";

/** An entry in the reply to `COMMAND`, in the format of Redis 7. */
function entry(name: string, flags: readonly string[], subcommands: readonly unknown[] = []): unknown[] {
  return [name, -1, flags, 0, 0, 0, [], [], [], subcommands];
}

const COMMANDS = [
  entry("set", ["write", "denyoom"]),
  entry("get", ["readonly", "fast"]),
  entry("multi", ["noscript", "loading", "stale", "fast"]),
  entry("exec", ["noscript", "loading", "stale", "skip_slowlog"]),
  entry("eval", ["noscript", "stale", "movablekeys"]),
  entry("eval_ro", ["readonly", "noscript", "stale", "movablekeys"]),
  entry("xgroup", [], [entry("xgroup|help", ["loading"]), entry("xgroup|create", ["write"])]),
  entry("object", [], [entry("object|encoding", ["readonly"])]),
  entry("JSON.GET", ["readonly", "module"]),
];

test.each(["set", "exec", "eval", "xgroup", "unlisted"])("%s needs confirmation", (name) => {
  expect(writeCommandClassifier(COMMANDS)(name)).toBe(true);
});

test.each(["get", "multi", "eval_ro", "object", "json.get"])("%s needs no confirmation", (name) => {
  expect(writeCommandClassifier(COMMANDS)(name)).toBe(false);
});

test("the shorter entries of Redis 6 are classified by their flags", () => {
  const mayWrite = writeCommandClassifier(COMMANDS.map((command) => command.slice(0, 7)));
  expect(["set", "exec", "get"].map(mayWrite)).toEqual([true, true, false]);
});

test("without a command table, even reads need confirmation", () => {
  expect(writeCommandClassifier(null)("get")).toBe(true);
});

test("a client can log in and kill a script before the command table is known", () => {
  const names = ["auth", "hello", "client", "select", "script", "function|kill", "function|load", "set"];
  expect(names.filter(writeCommandClassifier([]))).toEqual(["function|load", "set"]);
});
