import { expect, test } from "vitest";

import { keyIdOf, LoginKey } from "#agent/credentials/login-key.ts";

const PLACE = { node: "uuid-1", field: "user" } as const;
const key = new LoginKey(Buffer.alloc(32, 7));

test.each(["user1:pass1", "", "password alone", "ä🔑:\u0000\ud800\n", `long:${"x".repeat(2000)}`])(
  "round-trips the login %j",
  (login) => {
    const sealed = key.seal(login, PLACE);
    expect(sealed).toMatch(/^[\w.-]+$/);
    expect(keyIdOf(sealed)).toBe(key.id);
    expect(key.open(sealed, PLACE)).toBe(login);
  },
);

test("encryption is deterministic per key, node, field and login", () => {
  const sealed = key.seal("user1:pass1", PLACE);
  expect(new LoginKey(key.secret).seal("user1:pass1", PLACE)).toBe(sealed);
  const others = [
    key.seal("user1:pass2", PLACE),
    key.seal("user1:pass1", { ...PLACE, node: "uuid-2" }),
    key.seal("user1:pass1", { ...PLACE, field: "replUser" }),
    LoginKey.draw().seal("user1:pass1", PLACE),
  ];
  const data = (text: string) => text.split(".")[2]?.slice(0, 16);
  expect(new Set([sealed, ...others].map(data)).size).toBe(5);
});

test("decryption fails with another key, node or field, or a modified ciphertext", () => {
  const sealed = key.seal("user1:pass1", PLACE);
  expect(key.open(sealed, { ...PLACE, node: "uuid-2" })).toBeNull();
  expect(key.open(sealed, { ...PLACE, field: "replUser" })).toBeNull();
  expect(LoginKey.draw().open(sealed, PLACE)).toBeNull();
  const start = sealed.lastIndexOf(".") + 1;
  for (let at = start; at < sealed.length; at += 1) {
    const other = sealed[at] === "A" ? "Z" : "A";
    expect(key.open(sealed.slice(0, at) + other + sealed.slice(at + 1), PLACE), `${at}`).toBeNull();
  }
  for (const text of ["", "1", `2${sealed.slice(1)}`, sealed.slice(0, -30), `1.${key.id}.`]) {
    expect(key.open(text, PLACE), text).toBeNull();
  }
});

test("the ciphertext format is stable", () => {
  expect(key.seal("user1:pass1", PLACE)).toBe(
    "1.KE5dODBi4Lg9UQ3z.9S-PoZj-JEBr8D-Z08qvI0jF3KBGKCpq1DZyNMk30NTjVwOHq8Sn8Ik",
  );
});
