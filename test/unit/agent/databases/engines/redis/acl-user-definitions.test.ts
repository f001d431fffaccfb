import { expect, test } from "vitest";

import type { DesiredEngineState } from "#agent/databases/engines/engine-interface.ts";
import {
  adaptRulesToVersion,
  parseUsers,
  usersOf,
} from "#agent/databases/engines/redis/acl-user-definitions.ts";

const PEER = { uuid: "a", address: "10.0.0.1:6379" };
const DESIRED: DesiredEngineState = {
  user: { name: "shop", password: "secret" },
  replUser: { name: "copier", password: "hidden" },
  cfg: {},
  replicaSet: { uuid: "s", master: PEER, peers: [PEER] },
};
const SECRET_HASH = "#2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

test("grants the application all but admin commands, and replicas only replication", () => {
  const [shop, copier, ...others] = usersOf(DESIRED);
  expect(shop).toMatchObject({ name: "shop", on: true });
  expect(shop?.rules.slice(0, 7)).toEqual([
    SECRET_HASH,
    "~*",
    "&*",
    "+@all",
    "-@admin",
    "+role",
    "+client|list",
  ]);
  expect(copier?.rules.slice(1)).toEqual(["resetchannels", "-@all", "+ping", "+replconf", "+psync"]);
  expect(others).toEqual([]);
});

test.each(["6.0.16", "6.2.0", "7.0.15", "10.1.0"])(
  "version %s gets channel rules only if it supports them",
  (version) => {
    const rules = adaptRulesToVersion(version, usersOf(DESIRED)).flatMap((user) => user.rules);
    const hasChannels = version !== "6.0.16";
    expect([rules.includes("&*"), rules.includes("resetchannels")]).toEqual([hasChannels, hasChannels]);
  },
);

test("one user can serve both the application and replication", () => {
  const both = usersOf({ ...DESIRED, replUser: DESIRED.user });
  expect(both.map(({ name }) => name)).toEqual(["shop"]);
  expect(both[0]?.rules).toEqual(expect.arrayContaining(["+@all", "-@admin", "+psync"]));
});

test.each<[string, string, Partial<DesiredEngineState>]>([
  ["a name with a space", "user", { user: { name: "the shop", password: "secret" } }],
  ["an empty name", "replUser", { replUser: { name: "", password: "secret" } }],
  ["Redis's default user name", "user", { user: { name: "default", password: "secret" } }],
  ["one user with two passwords", "replUser", { replUser: { name: "shop", password: "hunter2" } }],
  ["a set without a replication user", "replUser", { replUser: null }],
])("rejects %s without revealing the password", (_, option, change) => {
  const act = () => usersOf({ ...DESIRED, ...change });
  expect(act).toThrow(expect.objectContaining({ name: "CfgRefused", option }));
  expect(act).not.toThrow(/secret|hidden|hunter2/);
});

test("parses listed ACL users, without the rules that every user has", () => {
  const line = `user shop on sanitize-payload ${SECRET_HASH} ~* &* +@all -@admin +role`;
  const rules = [SECRET_HASH, "~*", "&*", "+@all", "-@admin", "+role"];
  expect(parseUsers([line])).toEqual([{ name: "shop", on: true, rules }]);
  expect(parseUsers(["user shop off nopass +get"])).toEqual([
    { name: "shop", on: false, rules: ["nopass", "+get"] },
  ]);
});

test("the application may use the default user if the agent has its own", () => {
  const rulesOf = (password: string) =>
    usersOf({ ...DESIRED, user: { name: "default", password } }, "muster-agent")[0]?.rules;
  expect(rulesOf("secret")).toEqual(usersOf(DESIRED)[0]?.rules);
  expect(rulesOf("")?.[0]).toBe("nopass");
  for (const change of ["user", "replUser"] as const) {
    const desired = { ...DESIRED, [change]: { name: "muster-agent", password: "secret" } };
    expect(() => usersOf(desired, "muster-agent")).toThrow(expect.objectContaining({ option: change }));
  }
});
