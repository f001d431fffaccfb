import * as fc from "fast-check";
import { expect, test } from "vitest";

import { CommandReader, RespProtocolError } from "#shared/databases/discovery/resp-command-reader.ts";

function read(...chunks: readonly string[]): (readonly string[])[] {
  const reader = new CommandReader();
  const commands: (readonly string[])[] = [];
  for (const chunk of chunks) {
    reader.push(chunk);
    for (let one = reader.next(); one !== null; one = reader.next()) commands.push(one);
  }
  return commands;
}

const bytesOf = (text: string) => Buffer.from(text).toString("latin1");
const encodeCommand = (parts: readonly string[]) =>
  `*${parts.length}\r\n${parts.map((part) => `$${bytesOf(part).length}\r\n${bytesOf(part)}\r\n`).join("")}`;

test("parses the same commands for any chunking", () => {
  const commands = fc.array(fc.array(fc.string({ unit: "binary" }), { minLength: 1, maxLength: 4 }), {
    maxLength: 4,
  });
  fc.assert(
    fc.property(commands, fc.integer({ min: 1, max: 20 }), (all, length) => {
      const sent = all.map(encodeCommand).join("");
      const chunks = Array.from({ length: Math.ceil(sent.length / length) }, (_, n) =>
        sent.slice(n * length, (n + 1) * length),
      );
      expect(read(...chunks)).toEqual(all.map((parts) => parts.map((part) => Buffer.from(part).toString())));
    }),
  );
});

test("parses inline commands with quotes and either line ending", () => {
  expect(read("PING\r\n\r\nSENTINEL  master 'shop'\nquit")).toEqual([
    ["PING"],
    ["SENTINEL", "master", "shop"],
  ]);
  expect(read("*0\r\nPING\n")).toEqual([["PING"]]);
});

test.each([
  ["a non-numeric length", "*x\r\n"],
  ["a negative length", "*1\r\n$-1\r\n"],
  ["a non-string argument", "*1\r\n:1\r\n"],
  ["an oversized array", "*100000\r\n"],
  ["an overlong argument", "*1\r\n$1000000\r\n"],
  ["an unterminated number", `*${"1".repeat(40)}`],
  ["an unterminated line", "x".repeat(20_000)],
  ["an overlong line", `${"x".repeat(20_000)}\r\n`],
  ["a line with too many words", `${"x ".repeat(1000)}\r\n`],
])("%s is refused", (_what, sent) => expect(() => read(sent)).toThrow(RespProtocolError));
