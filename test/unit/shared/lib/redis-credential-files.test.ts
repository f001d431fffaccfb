import { expect, test } from "vitest";

import { parseRedisFile, type RedisFile } from "#shared/lib/redis-credential-files.ts";

const utf8 = (text: string) => new TextEncoder().encode(text);
const utf16 = (text: string) => new Uint8Array(Buffer.from(`\uFEFF${text}`, "utf16le"));

test.each([
  ["in plain UTF-8", utf8("default:Old-pass-1")],
  ["with a newline", utf8("default:Old-pass-1\n")],
  ["with a BOM and CRLF", utf8("\uFEFFdefault:Old-pass-1\r\n")],
  ["with blank lines", utf8("\r\ndefault:Old-pass-1\r\n  \r\n")],
  ["in UTF-16", utf16("default:Old-pass-1\r\n")],
])("parses a login file %s", (_, bytes) => {
  expect(parseRedisFile("login_file", bytes)).toEqual({ name: "default", password: "Old-pass-1" });
});

test("a password may hold colons, spaces and quotes", () => {
  const password = ` a:b "c" 'd'  `;
  expect(parseRedisFile("login_file", utf8(`admin:${password}\n`))).toEqual({ name: "admin", password });
});

const CONF = `# commands
rename-command CONFIG cfg-7f3a
  RENAME-COMMAND "replicaof" 'Follow'
rename-command FLUSHALL ""
# rename-command INFO nothing
port 6379
`;

test.each([
  ["\n", ""],
  ["\r\n", "\uFEFF"],
])("renamed commands are read out of a redis.conf", (end, mark) => {
  const renamed = parseRedisFile("renamed_commands_file", utf8(mark + CONF.replaceAll("\n", end)));
  expect(renamed).toEqual(
    new Map([
      ["CONFIG", "cfg-7f3a"],
      ["REPLICAOF", "Follow"],
      ["FLUSHALL", ""],
    ]),
  );
});

const KEY = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";
test.each<[RedisFile, string, string]>([
  ["login_file", "secret", "must contain LOGIN:PASSWORD"],
  ["login_file", "", "must contain LOGIN:PASSWORD"],
  ["login_file", "shop:secret\nother:secret\n", "must contain LOGIN:PASSWORD"],
  ["tls_ca_file", KEY, "contains no certificate"],
  ["tls_cert_file", "secret", "contains no certificate"],
  ["tls_key_file", KEY.replaceAll("PRIVATE", "ENCRYPTED PRIVATE"), "contains a key with a passphrase"],
  ["tls_key_file", "secret", "contains no private key"],
  ["renamed_commands_file", "CONFIG secret", "has no line `rename-command"],
  ["renamed_commands_file", 'rename-command CONFIG ""', "disables CONFIG, which the agent needs"],
])("rejects an invalid %s without revealing its content", (file, text, rule) => {
  const message = parseRedisFile(file, utf8(text));
  expect(message).toContain(rule);
  expect(message).not.toContain("secret");
});

test("reports an unsupported encoding", () => {
  expect(parseRedisFile("login_file", new Uint8Array([0x61, 0x3a, 0xe4, 0x62]))).toContain(
    "neither UTF-8 nor UTF-16",
  );
});

test("strips the byte-order mark from a key file", () => {
  expect(parseRedisFile("tls_key_file", utf8(`\uFEFF${KEY}`))).toEqual({ pem: KEY });
});
