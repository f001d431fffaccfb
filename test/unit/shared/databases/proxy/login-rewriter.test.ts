import * as fc from "fast-check";
import { expect, test } from "vitest";

import { LoginRewriter, type PortLogin } from "#shared/databases/proxy/login-rewriter.ts";

const SAFE: PortLogin = { login: { name: "shop", password: "pä" }, role: "safe" };

function resp(line: string): string {
  const words = line.split(" ");
  return `*${words.length}\r\n${words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`).join("")}`;
}

function rewrite(user: PortLogin, text: string, chunk = Infinity): string {
  const [rewriter, bytes] = [new LoginRewriter(user), Buffer.from(text)];
  const sent: Uint8Array[] = [];
  for (let at = 0; at < bytes.length; at += chunk) {
    const { pieces, ends } = rewriter.push(bytes.subarray(at, at + chunk));
    sent.push(...pieces);
    if (ends) return `${String(Buffer.concat(sent))}END`;
  }
  return String(Buffer.concat(sent));
}

test("rewrites only the application's logins, for any chunking", () => {
  const same = [
    "AUTH other pä",
    "AUTH pä",
    "AUTH",
    "HELLO 3",
    "RESET",
    `SET a ${resp("AUTH shop pä")}`,
    `SET a ${"x".repeat(17_000)}`,
  ];
  const pairs = [
    ...same.map((line) => [resp(line), resp(line)]),
    [resp("auth shop pä"), resp("auth shop:safe pä")],
    ['AUTH "shop" wrong\r\n', resp("AUTH shop:safe wrong")],
    [resp("HELLO 3 SETNAME auth AUTH shop pä"), resp("HELLO 3 SETNAME auth AUTH shop:safe pä")],
  ];
  const chunks = fc.oneof(fc.integer({ min: 1, max: 80 }), fc.integer({ min: 1, max: 40_000 }));
  fc.assert(
    fc.property(fc.array(fc.constantFrom(...pairs)), chunks, (all, chunk) => {
      expect(rewrite(SAFE, all.map(([sent]) => sent).join(""), chunk)).toBe(
        all.map(([, passed]) => passed).join(""),
      );
    }),
  );
});

test("closes the connection when its user cannot be determined", () => {
  const open: PortLogin = { login: { name: "default", password: "" }, role: "read" };
  expect(rewrite(open, "RESET\r\nSET a 1\r\n")).toBe("RESET\r\nEND");
  expect(rewrite(SAFE, "\u0016\u0003\u0001")).toBe("END");
  expect(rewrite(SAFE, resp(`AUTH shop ${"x".repeat(17_000)}`))).toBe("END");
});
