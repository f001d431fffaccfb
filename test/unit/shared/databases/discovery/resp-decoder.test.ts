import { expect, test } from "vitest";

import { decodeReply } from "#shared/databases/discovery/resp-decoder.ts";

test.each([
  ["+OK\r\n", "OK"],
  ["-BUSY now\r\n", new Error("BUSY now")],
  [":-12\r\n", -12],
  ["$5\r\n-a\r\nb\r\n", "-a\r\nb"],
  ["$0\r\n\r\n", ""],
  ["$-1\r\n", null],
  ["*-1\r\n", null],
  ["*3\r\n*0\r\n*2\r\n+write\r\n:1\r\n$-1\r\n", [[], ["write", 1], null]],
])("decodes %j once it is complete, and nothing after it", (text, reply) => {
  for (let end = 0; end < text.length; end += 1) expect(decodeReply(text.slice(0, end))).toBeNull();
  expect(decodeReply(`${text}+NEXT\r\n`)).toEqual({ reply, end: text.length });
});

test.each([
  ["another protocol", "HTTP/1.1 400 Bad Request\r\n"],
  ["a length that is no number", "$EOF:abc\r\n"],
  ["nesting that would overflow the stack", "*1\r\n".repeat(100_000)],
])("refuses %s", (_, text) => {
  expect(() => decodeReply(text)).toThrow("not in the Redis protocol");
});
