import { expect, test } from "vitest";

import { parseSourceUrl } from "#shared/databases/connection-url.ts";
import {
  extraLoginsAfter,
  furtherLoginsOf,
  type ExtraLogins,
  type LoginChange,
} from "#shared/databases/logins.ts";
import { extraLoginsAfterChange } from "#shared/databases/plans/update-replica-set.ts";
import type { DecryptedNode } from "#shared/registry/records/database-node.ts";

const SET = { uuid: "s", master: "a", nodes: [], copies: 1 };
const REPORT = { name: "report", password: "r", role: "read-only" } as const;

function nodeWith(extra: Partial<ExtraLogins> = {}, user = "shop:old"): DecryptedNode {
  const extraLogins = JSON.stringify({ logins: [REPORT], previous: [], ...extra });
  return {
    uuid: "a",
    zoneId: 1,
    uri: "",
    cfg: {},
    hostname: "",
    name: "",
    user,
    replUser: "replicator:x",
    extraLogins,
  };
}
const after = (node: DecryptedNode, change: LoginChange, password = "new") =>
  extraLoginsAfter(node, change, { password, nowMs: 1000 });

test("a rotation keeps the former password for its grace period, also if its task runs twice", () => {
  const change = { action: "rotate", name: "shop", grace_ms: 500 } as const;
  const once = after(nodeWith(), change);
  expect(once.previous).toEqual([{ name: "shop", password: "old", untilMs: 1500 }]);
  expect(after(nodeWith(once, "shop:new"), change)).toEqual(once);
});

test("a password that is replaced at once ends a running grace period, and only its own", () => {
  const previous = ["shop", "report"].map((name) => ({ name, password: "older", untilMs: 2000 }));
  const node = nodeWith({ previous });
  const generated = extraLoginsAfterChange(
    node,
    { replicaset: "s", new_password: true },
    { password: "", nowMs: 1000 },
  );
  for (const extra of [after(node, { action: "rotate", name: "shop" }), generated])
    expect(extra.previous).toEqual([previous[1]]);
  expect(after(node, { action: "remove", name: "report" })).toEqual({ logins: [], previous: [previous[0]] });
});

test.each([
  ["add", "shop", "already used"],
  ["add", "report", "already used"],
  ["add", "default", "reserved"],
  ["add", "replicator", "reserved"],
  ["add", "muster-agent", "reserved"],
  ["remove", "shop", "cannot be removed"],
  ["rotate", "nobody", "does not exist"],
] as const)("%s %s is refused", (action, name, reason) => {
  expect(() => after(nodeWith(), { action, name })).toThrow(reason);
});

test("the default user mirrors the application only in a database that muster created", () => {
  const node = nodeWith({ previous: [{ name: "shop", password: "older", untilMs: 1 }] });
  const { logins, previousPasswords } = furtherLoginsOf(SET, node);
  expect(logins).toEqual([{ name: "default", password: "old", role: "read-write" }, REPORT]);
  expect(previousPasswords?.map(({ name }) => name)).toEqual(["shop", "default"]);
  const { copies: _, ...byHand } = SET;
  expect(furtherLoginsOf(byHand, node).logins).toEqual([REPORT]);
});

test.each([
  ["shop", null],
  ["redis://old", { address: "old:6379", login: null }],
  [
    "REDIS://:p%40ss@10.0.0.9:7000/2",
    { address: "10.0.0.9:7000", login: { name: "default", password: "p@ss" } },
  ],
  ["valkey://me:100%@[fd00::9]", { address: "[fd00::9]:6379", login: { name: "me", password: "100%" } }],
])("the source %s", (text, source) => {
  expect(parseSourceUrl(text)).toEqual(source);
});

test.each(["rediss://:hunter2@old", "https://:hunter2@old", "redis://:hunter2/x@old", "redis://hunter2@old"])(
  "the source %s is refused without being quoted",
  (text) => {
    expect(() => parseSourceUrl(text)).toThrow(/^from: /);
    expect(() => parseSourceUrl(text)).not.toThrow("hunter2");
  },
);
