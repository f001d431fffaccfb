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
  expect(rewrite(open, "\u0016\u0003\u0001")).toBe("END");
  expect(rewrite(SAFE, resp(`AUTH shop ${"x".repeat(17_000)}`))).toBe("END");
});

test.each([
  "*3000000000\r\n",
  "*1\r\nfoo\r\n",
  "*1\r\n$-10\r\n",
  "*2\r\n$3\r\nGET\r\n$2000000000\r\n",
  "\0abc",
])("a `safe` port forwards %j, so that Redis reports the protocol error", (text) => {
  for (const chunk of [1, Infinity]) expect(rewrite(SAFE, `PING\r\n${text}`, chunk)).toBe(`PING\r\n${text}`);
});

test("a `safe` port logs in again after RESET for an application without a login", () => {
  const open: PortLogin = { login: { name: "default", password: "" }, role: "safe" };
  expect(rewrite(open, "RESET\r\nPING\r\n")).toBe(`RESET\r\n${resp("AUTH default:safe ")}PING\r\n`);
  expect(rewrite(open, "CLIENT REPLY SKIP\r\nRESET\r\n")).toMatch(/RESET\r\nEND$/);
});

test("passes on the commands that it has parsed, as the client sent them", () => {
  const rewriter = new LoginRewriter({ login: { name: "shop", password: "secret" }, role: "safe" });
  const { commands } = rewriter.push(Buffer.from("AUTH shop secret\r\nCLIENT Reply off\r\nSET a 1\r\nGE"));
  expect(commands?.map(({ name, subcommand }) => `${name} ${subcommand}`)).toEqual([
    "auth ",
    "client reply",
    "set ",
  ]);
  expect(rewriter.push(Uint8Array.of(0)).commands).toBeNull();
});
