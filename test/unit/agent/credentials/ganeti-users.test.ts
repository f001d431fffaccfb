import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { GanetiUsers } from "#agent/credentials/ganeti-users.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

let directory: string;
let path: string;
let log: RecordingLog;
let users: GanetiUsers;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "muster-users-"));
  path = join(directory, "users");
  log = new RecordingLog();
  users = new GanetiUsers({ log }, { path });
});
afterEach(() => rmSync(directory, { recursive: true }));

async function permissionOf(username: string, password: string): Promise<string | null> {
  return (await users.find({ username, password }))?.may ?? null;
}

/** Example users file from the Ganeti documentation ("Users and passwords"). */
const EXAMPLE = `# Give Jack and Fred read-only access
jack abc123
fred {cleartext}foo555

# Give write access to an imaginary instance creation script
autocreator xyz789 write

# Hashed password for Jessica
jessica {HA1}7046452df2cbb530877058712cf17bd4 write
`;

test.each([
  ["verbatim", (text: string) => Buffer.from(text)],
  ["with a byte-order mark", (text: string) => Buffer.from(`\uFEFF${text}`)],
  ["with CRLF line endings", (text: string) => Buffer.from(text.replaceAll("\n", "\r\n"))],
  ["in UTF-16", (text: string) => Buffer.from(`\uFEFF${text}`, "utf16le")],
  [
    "with tabs and blanks",
    (text: string) => Buffer.from(text.replaceAll(" ", "\t ").replaceAll("\n", " \n  ")),
  ],
])("parses the documentation example %s", async (_how, save) => {
  writeFileSync(path, save(EXAMPLE));
  expect(await permissionOf("jack", "abc123")).toBe("look");
  expect(await permissionOf("fred", "foo555")).toBe("look");
  expect(await permissionOf("autocreator", "xyz789")).toBe("write");
  expect(await permissionOf("autocreator", "xyz78")).toBeNull();
  expect(await permissionOf("nobody", "")).toBeNull();
});

test("normalizes Unicode in usernames and passwords", async () => {
  writeFileSync(path, "jürgen geheim-ä write\n".normalize("NFD"));
  expect(await permissionOf("jürgen".normalize("NFC"), "geheim-ä".normalize("NFC"))).toBe("write");
  expect(await permissionOf("jürgen".normalize("NFD"), "geheim-ä".normalize("NFD"))).toBe("write");
});

test("an HA1 hash is valid only for its user and realm", async () => {
  // echo -n 'jack:Ganeti Remote API:abc123' | openssl md5
  writeFileSync(
    path,
    "jack {ha1}54C12257EE9BE413F2F3182435514AAE read\nfred {ha1}54c12257ee9be413f2f3182435514aae\n",
  );
  expect(await permissionOf("jack", "abc123")).toBe("ask");
  expect(await permissionOf("jack", "54C12257EE9BE413F2F3182435514AAE")).toBeNull();
  expect(await permissionOf("fred", "abc123")).toBeNull();
});

test("picks up file changes immediately and treats a missing file as empty", async () => {
  expect(await permissionOf("jack", "one")).toBeNull();
  writeFileSync(path, "jack one write");
  expect(await permissionOf("jack", "one")).toBe("write");
  writeFileSync(`${path}.new`, "jack two read");
  renameSync(`${path}.new`, path);
  expect([await permissionOf("jack", "one"), await permissionOf("jack", "two")]).toEqual([null, "ask"]);
  rmSync(path);
  expect(await permissionOf("jack", "two")).toBeNull();
});

test("logs invalid lines by number, without their contents", async () => {
  writeFileSync(path, "jack\nfred {sha}secret1\n\nann {HA1}secret2\neve {secret3\nbob fine\n");
  expect(await permissionOf("bob", "fine")).toBe("look");
  expect(await permissionOf("fred", "{sha}secret1")).toBeNull();
  const text = JSON.stringify(log);
  for (const line of [1, 2, 4, 5]) expect(text).toContain(`line ${line}: `);
  expect(text).not.toMatch(/secret\d/);
});
