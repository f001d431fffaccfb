import * as fc from "fast-check";
import { expect, test } from "vitest";

import { IprotoFilter } from "#shared/databases/engines/tarantool/read-only-filter.ts";
import { REFUSED, type RequestFilter } from "#shared/databases/proxy/request-filter-interface.ts";
import { RespFilter } from "#shared/databases/engines/redis/read-only-filter.ts";

const LARGE = "x".repeat(17_000);

/** Asserts a filter's output for any chunking. Each row is a request and, if different, its forwarded form. */
function expectFiltered(make: () => RequestFilter, rows: readonly (readonly [string, string?])[]): void {
  const bytes = Buffer.from(rows.map(([sent]) => sent).join(""), "latin1");
  const check = (size: number): void => {
    const filter = make();
    const pieces: Uint8Array[] = [];
    for (let at = 0; at < bytes.length; at += size)
      pieces.push(...filter.push(bytes.subarray(at, at + size)).pieces);
    expect(Buffer.concat(pieces).toString("latin1")).toBe(rows.map(([sent, got = sent]) => got).join(""));
  };
  fc.assert(
    fc.property(fc.oneof(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 1, max: 60_000 })), check),
  );
}

const resp = (...words: string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;

test.each([null, { name: "shop", password: "p" }])(
  "the Redis filter forwards only reads for other users, for any chunking: %j",
  (login) => {
    expectFiltered(
      () => new RespFilter(login),
      [
        [resp("AUTH", "other", "p")],
        [resp("SET", "a", LARGE), resp(REFUSED)],
        [resp("GET", LARGE)],
        ["del a\r\n", resp(REFUSED)],
        ["ping\r\n"],
        [resp("EVAL", LARGE, "0"), resp("eval_ro", LARGE, "0")],
        [resp("GETDEL", "a"), resp(REFUSED)],
      ],
    );
  },
);

const sized = (marker: number, text: string): string =>
  String.fromCodePoint(marker, 0, 0, text.length >> 8, text.length & 255) + text;
const hex = (digits: string): string => Buffer.from(digits, "hex").toString("latin1");
const iproto = (type: string, body: string): string =>
  sized(0xce, hex(`8200${type}01cffedcba9876543211`) + body);
const auth = (user: string): string => iproto("07", hex("822192a161c4016223") + sized(0xdb, user));

test("the Tarantool filter blocks writes and substitutes the read-only user, for any chunking", () => {
  const refused = iproto("0a", hex("82219022") + sized(0xdb, REFUSED));
  expectFiltered(
    () => new IprotoFilter("shop"),
    [
      [iproto("03", LARGE), refused],
      [iproto("01", LARGE)],
      [auth("shop"), auth("shop:read")],
      [iproto("08", "")],
      [auth("other")],
      [iproto("0a", "")],
      [iproto("02", ""), refused],
      [auth("shop"), auth("shop:read")],
      [iproto("02", ""), refused],
      [hex("03810040")],
    ],
  );
});

test("a malformed stream ends the connection", () => {
  expect(new IprotoFilter(null).push(Buffer.alloc(9, 0xff)).ends).toBe(true);
  expect(new IprotoFilter(null).push(Buffer.of(1, 1)).ends).toBe(true);
  expect(new RespFilter(null).push(Buffer.from("*x")).ends).toBe(true);
  expect(new RespFilter(null).push(Buffer.alloc(70_000, "\n")).ends).toBe(true);
});
