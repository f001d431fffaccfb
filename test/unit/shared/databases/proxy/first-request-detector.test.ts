import { expect, test } from "vitest";

import { FirstRequest } from "#shared/databases/proxy/first-request-detector.ts";

test.each([
  ["a Redis command", "*2\r\n$4\r\nAUTH\r\n$3\r\na\nb\r\n"],
  ["an inline command after an empty line", "\r\nPING\r\n"],
  ["a Tarantool packet", "\xce\x00\x00\x00\x05\x82\x00\x40\x01\x00"],
  ["a TLS record", `\x16\x03\x01\x01\x02${"\n".repeat(258)}`],
])("%s is complete with its last byte, wherever it is split", (_, text) => {
  const bytes = Buffer.from(text, "latin1");
  expect(new FirstRequest().isCompleteAfter(bytes)).toBe(true);
  for (let at = 1; at < bytes.length; at += 1) {
    const request = new FirstRequest();
    expect(request.isCompleteAfter(bytes.subarray(0, at)), `${at} bytes`).toBe(false);
    expect(request.isCompleteAfter(bytes.subarray(at))).toBe(true);
  }
});

test("a Tarantool packet with a one-byte length is never waited for", () => {
  for (let size = 3; size < 128; size += 1) {
    const packet = Uint8Array.of(size, 0x81, 0x00, 0x40, ...new Uint8Array(size - 3));
    expect(new FirstRequest().isCompleteAfter(packet), `${size} bytes`).toBe(true);
  }
});

test("PostgreSQL's first packet, which starts with a zero byte, is never waited for", () => {
  expect(new FirstRequest().isCompleteAfter(Uint8Array.of(0))).toBe(true);
});
