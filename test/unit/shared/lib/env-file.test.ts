import { expect, test } from "vitest";

import { parseEnvFile } from "#shared/lib/env-file.ts";

const OUTER: Readonly<Record<string, string>> = { TAG: "v2", EMPTY: "" };
const outer = (name: string): string | undefined => OUTER[name];
const parse = (text: string, isRaw = false) =>
  Object.fromEntries(parseEnvFile(text, { outer, isRaw }).map(({ name, value }) => [name, value]));

// The first rows are the cases of the Compose Specification, "Env_file format".
test.each([
  ["A=VAL", "VAL"],
  ['A="VAL"', "VAL"],
  ["A='VAL'", "VAL"],
  ["A: VAL", "VAL"],
  ["A = VAL  ", "VAL"],
  ["A=VAL # comment", "VAL"],
  ["A=VAL# not a comment", "VAL# not a comment"],
  ['A="VAL # not a comment"', "VAL # not a comment"],
  ['A="VAL" # comment', "VAL"],
  ["A='$TAG ${TAG}'", "$TAG ${TAG}"],
  [String.raw`A='Let\'s go!'`, "Let's go!"],
  [String.raw`A="{\"hello\": \"json\"}"`, '{"hello": "json"}'],
  [String.raw`A="some\tvalue\n\\n"`, "some\tvalue\n\\n"],
  [String.raw`A='some\tvalue'`, String.raw`some\tvalue`],
  [String.raw`A=some\tvalue`, String.raw`some\tvalue`],
  ["A='one\ntwo'", "one\ntwo"],
  ["A=", ""],
  ["# note\r\n\r\n  export A=b=c\r\n", "b=c"],
  ["A=first\nA=last", "last"],
  ['A="$TAG-${TAG}-$$TAG-\\$TAG-5$"', "v2-v2-$TAG-$TAG-5$"],
  ["A=${EMPTY:-a}${EMPTY-b}${NONE-c}${TAG:+d}${NONE+e}${NONE:-${TAG}}", "acdv2"],
  ["B=early\nA=$B", "early"],
  ["TAG=own\nA=$TAG", "v2"],
])("%j gives %j", (text, value) => {
  expect(parse(text)["A"]).toBe(value);
});

test("a name alone takes the caller's value, if there is one", () => {
  expect(parse("TAG\nNONE\nB=1")).toEqual({ TAG: "v2", B: "1" });
});

test("a raw file keeps quotes and dollar signs", () => {
  expect(parse('# note\nA="$TAG" # all', true)).toEqual({ A: '"$TAG" # all' });
});

test("a value says if it lost a part to a variable that is not set", () => {
  expect(parseEnvFile("\nA=pa$sword", { outer })).toEqual([
    { name: "A", value: "pa", line: 2, hasGap: true },
  ]);
});

test.each([
  ["A='one\ntwo'\nB=\"hunter2", 3, "quote that is not closed"],
  ["A=1\n\nhunter2 and more", 3, "must be NAME=VALUE"],
  ["A=hunter2${", 1, "invalid ${"],
  ["A=${NONE:?ask the team}", 1, "needs the variable NONE: ask the team"],
])("%j is refused at line %i, without its values", (text, line, reason) => {
  const message: unknown = expect.stringContaining(reason);
  expect(() => parse(text)).toThrow(expect.objectContaining({ line, message }));
  expect(() => parse(text)).not.toThrow("hunter2");
});
