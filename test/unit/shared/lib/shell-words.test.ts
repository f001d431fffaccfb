import { expect, test } from "vitest";

import { shellWordsOf } from "#shared/lib/shell-words.ts";

test.each([
  ["", []],
  [" /entry.sh \t--fast\n", ["/entry.sh", "--fast"]],
  [`sh -c 'echo "$HOME" \\n'`, ["sh", "-c", 'echo "$HOME" \\n']],
  [String.raw`a"b \"c\" \n"d e\ f ''`, [String.raw`ab "c" \nd`, "e f", ""]],
  ["it's", null],
  ['"open', null],
  ["trailing\\", null],
])("%j has the words %j", (text, words) => {
  expect(shellWordsOf(text)).toEqual(words);
});
