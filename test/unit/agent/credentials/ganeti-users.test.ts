import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { GanetiUsers } from "#agent/credentials/ganeti-users.ts";
import { RecordingLog } from "#test/support/recording-log.ts";

let folder: string;
let path: string;
let log: RecordingLog;
let users: GanetiUsers;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "muster-users-"));
  path = join(folder, "users");
  log = new RecordingLog();
  users = new GanetiUsers({ log }, { path });
});
afterEach(() => rmSync(folder, { recursive: true }));

async function right(username: string, password: string): Promise<string | null> {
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
  ["as it is", (text: string) => Buffer.from(text)],
  ["with a byte-order mark", (text: string) => Buffer.from(`\uFEFF${text}`)],
  ["with the line ends of Windows", (text: string) => Buffer.from(text.replaceAll("\n", "\r\n"))],
  ["in UTF-16", (text: string) => Buffer.from(`\uFEFF${text}`, "utf16le")],
  ["in UTF-16 without a mark", (text: string) => Buffer.from(text, "utf16le")],
  [
    "with tabs and blanks",
    (text: string) => Buffer.from(text.replaceAll(" ", "\t ").replaceAll("\n", " \n  ")),
  ],
])("parses the documentation example %s", async (_how, save) => {
  writeFileSync(path, save(EXAMPLE));
  expect(await right("jack", "abc123")).toBe("look");
  expect(await right("fred", "foo555")).toBe("look");
  expect(await right("autocreator", "xyz789")).toBe("write");
  expect(await right("autocreator", "xyz78")).toBeNull();
  expect(await right("nobody", "")).toBeNull();
});

test("normalizes Unicode in usernames and passwords", async () => {
  writeFileSync(path, "jürgen geheim-ä write\n".normalize("NFD"));
  expect(await right("jürgen".normalize("NFC"), "geheim-ä".normalize("NFC"))).toBe("write");
  expect(await right("jürgen".normalize("NFD"), "geheim-ä".normalize("NFD"))).toBe("write");
});

test("an HA1 hash is valid only for its user and realm", async () => {
  // echo -n 'jack:Ganeti Remote API:abc123' | openssl md5
  writeFileSync(
    path,
    "jack {ha1}54C12257EE9BE413F2F3182435514AAE read\nfred {ha1}54c12257ee9be413f2f3182435514aae\n",
  );
  expect(await right("jack", "abc123")).toBe("ask");
  expect(await right("jack", "54C12257EE9BE413F2F3182435514AAE")).toBeNull();
  expect(await right("fred", "abc123")).toBeNull();
});

test("picks up file changes immediately and treats a missing file as empty", async () => {
  expect(await right("jack", "one")).toBeNull();
  writeFileSync(path, "jack one write");
  expect(await right("jack", "one")).toBe("write");
  writeFileSync(`${path}.new`, "jack two read");
  renameSync(`${path}.new`, path);
  expect([await right("jack", "one"), await right("jack", "two")]).toEqual([null, "ask"]);
  rmSync(path);
  expect(await right("jack", "two")).toBeNull();
});

test("logs invalid lines by number, without their contents", async () => {
  writeFileSync(path, "jack\nfred {sha}secret1\n\nann {HA1}secret2\neve {secret3\nbob fine\n");
  expect(await right("bob", "fine")).toBe("look");
  expect(await right("fred", "{sha}secret1")).toBeNull();
  const text = JSON.stringify(log);
  for (const line of [1, 2, 4, 5]) expect(text).toContain(`line ${line}: `);
  expect(text).not.toMatch(/secret\d/);
});
