import { expect, test } from "vitest";

import { keyIdOf, LoginKey } from "#agent/credentials/database-login-cipher.ts";

const CONTEXT = { node: "uuid-1", field: "user" } as const;
const key = new LoginKey(Buffer.alloc(32, 7));

test.each(["user1:pass1", "", "password alone", "ä🔑:\u0000\ud800\n", `long:${"x".repeat(2000)}`])(
  "round-trips the login %j",
  (login) => {
    const ciphertext = key.encrypt(login, CONTEXT);
    expect(ciphertext).toMatch(/^[\w.-]+$/);
    expect(keyIdOf(ciphertext)).toBe(key.id);
    expect(key.decrypt(ciphertext, CONTEXT)).toBe(login);
  },
);

test("encryption is deterministic per key, node, field and login", () => {
  const ciphertext = key.encrypt("user1:pass1", CONTEXT);
  expect(new LoginKey(key.secret).encrypt("user1:pass1", CONTEXT)).toBe(ciphertext);
  const others = [
    key.encrypt("user1:pass2", CONTEXT),
    key.encrypt("user1:pass1", { ...CONTEXT, node: "uuid-2" }),
    key.encrypt("user1:pass1", { ...CONTEXT, field: "replUser" }),
    LoginKey.generate().encrypt("user1:pass1", CONTEXT),
  ];
  const data = (text: string) => text.split(".")[2]?.slice(0, 16);
  expect(new Set([ciphertext, ...others].map(data)).size).toBe(5);
});

test("decryption fails with another key, node or field, or a modified ciphertext", () => {
  const ciphertext = key.encrypt("user1:pass1", CONTEXT);
  expect(key.decrypt(ciphertext, { ...CONTEXT, node: "uuid-2" })).toBeNull();
  expect(key.decrypt(ciphertext, { ...CONTEXT, field: "replUser" })).toBeNull();
  expect(LoginKey.generate().decrypt(ciphertext, CONTEXT)).toBeNull();
  const start = ciphertext.lastIndexOf(".") + 1;
  for (let at = start; at < ciphertext.length; at += 1) {
    const other = ciphertext[at] === "A" ? "Z" : "A";
    expect(
      key.decrypt(ciphertext.slice(0, at) + other + ciphertext.slice(at + 1), CONTEXT),
      `${at}`,
    ).toBeNull();
  }
  for (const text of ["", "1", `2${ciphertext.slice(1)}`, ciphertext.slice(0, -30), `1.${key.id}.`]) {
    expect(key.decrypt(text, CONTEXT), text).toBeNull();
  }
});

test("the ciphertext format is stable", () => {
  expect(key.encrypt("user1:pass1", CONTEXT)).toBe(
    "1.KE5dODBi4Lg9UQ3z.9S-PoZj-JEBr8D-Z08qvI0jF3KBGKCpq1DZyNMk30NTjVwOHq8Sn8Ik",
  );
});
