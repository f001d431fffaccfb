import { createSecureContext } from "node:tls";

import { expect, test } from "vitest";

import { decodeTextFile } from "#shared/lib/decode-text.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

const utf8 = (text: string) => Buffer.from(text);
const utf16 = (text: string) => Buffer.from(text, "utf16le");

test.each([
  ["UTF-8", utf8("Größe\n2\n")],
  ["UTF-8 with a BOM", utf8("\uFEFFGröße\n2\n")],
  ["UTF-16 with a BOM", utf16("\uFEFFGröße\n2\n")],
  ["big-endian UTF-16", utf16("\uFEFFGröße\n2\n").swap16()],
  ["UTF-8 with CRLF", utf8("Größe\r\n2\r\n")],
  ["UTF-8 with CR", utf8("Größe\r2\r")],
  ["UTF-8 with mixed line endings", utf8("Größe\r\n2\r")],
])("decodes text in %s", (_how, bytes) => {
  expect(decodeTextFile(bytes)).toBe("Größe\n2\n");
});

test.each([
  ["UTF-16 without a BOM", utf16("secret\n")],
  ["big-endian UTF-16 without a BOM", utf16("secret\n").swap16()],
  ["UTF-32", Buffer.from("fffe000061000000", "hex")],
])("rejects %s, whose bytes are valid in another encoding", (_how, bytes) => {
  expect(() => decodeTextFile(bytes)).toThrow("UTF-32, or UTF-16 without a byte order mark");
});

test("rejects truncated UTF-16, but keeps a replacement character that the file has", () => {
  expect(() => decodeTextFile(utf16("\uFEFFa\nb").subarray(0, -1))).toThrow("(line 2)");
  expect(decodeTextFile(utf8("a\uFFFD"))).toBe("a\uFFFD");
});

test("decodes an empty file as an empty string", () => {
  expect(decodeTextFile(Buffer.alloc(0))).toBe("");
});

test.each(["\n", "\r\n", "\r"])(
  "rejects a legacy code page with the line number, for line ending %j",
  (end) => {
    const bytes = Buffer.from(["one", "two", "Größe"].join(end), "latin1");
    expect(() => decodeTextFile(bytes)).toThrow("is neither UTF-8 nor UTF-16 (line 3); save it as UTF-8");
  },
);

test.each(["\r\n", "\r"])("OpenSSL reads certificates and keys saved with %j", async (end) => {
  const { certificate, key } = await issueTestCertificate({ name: "host" });
  const saved = (pem: string) => decodeTextFile(utf8(pem.replaceAll("\n", end)));
  expect(() => createSecureContext({ cert: saved(certificate), key: saved(key) })).not.toThrow();
});
