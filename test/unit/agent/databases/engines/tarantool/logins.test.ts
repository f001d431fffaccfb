import { expect, test } from "vitest";

import type { Login } from "#agent/databases/engines/engine-interface.ts";
import { changedLogins, hashPassword, desiredLogins } from "#agent/databases/engines/tarantool/logins.ts";

const login = (name: string, password = "secret"): Login => ({ name, password });

test("hashes passwords as Tarantool does", () => {
  // The hash that Tarantool 2.6.0 stores in `_user` for the password "p".
  expect(hashPassword("p")).toBe("e56+7SaqUu0QwPVJ+oY/E8OeAgk=");
});

test("rejects reserved and invalid usernames", () => {
  for (const name of ["admin", "guest", "super", "", "a\nb", "a\u0000", "a\u2028"]) {
    expect(() => desiredLogins({ user: login(name), replUser: null }), name).toThrow(/^user: /);
    expect(() => desiredLogins({ user: null, replUser: login(name) }), name).toThrow(/^repl_user: /);
  }
});

test("only the replication login must be URI-safe", () => {
  for (const text of ["a@b", "a:b", "a/b", "a%41", "a b", "ü"]) {
    const odd = login(text, text);
    expect(desiredLogins({ user: odd, replUser: null })).toHaveLength(1);
    expect(() => desiredLogins({ user: null, replUser: odd }), text).toThrow(/^repl_user: /);
  }
  const all = "azAZ09_!$&'()*+,-.;=~";
  expect(desiredLogins({ user: null, replUser: login(all, all) })).toHaveLength(1);
});

test("application and replication can share a user only with the same password", () => {
  expect(desiredLogins({ user: login("a"), replUser: login("a") })).toHaveLength(2);
  expect(() => desiredLogins({ user: login("a"), replUser: login("a", "other") })).toThrow(/^repl_user: /);
});

test("detects added, removed and changed logins", () => {
  const logins = (user: Login | null, replUser: Login | null) => desiredLogins({ user, replUser });
  const before = logins(login("a"), login("b"));
  expect(changedLogins(before, before)).toEqual([]);
  expect(changedLogins(before, logins(login("c"), login("b")))).toEqual(["user"]);
  expect(changedLogins(before, logins(login("a"), login("b", "new")))).toEqual(["repl_user"]);
  expect(changedLogins(before, [])).toEqual(["user", "repl_user"]);
  expect(changedLogins([], before)).toEqual(["user", "repl_user"]);
});
