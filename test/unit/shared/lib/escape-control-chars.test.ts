import { describe, expect, test } from "vitest";

import {
  escapeControls,
  escapeControlsInJson,
  escapeControlsInLines,
} from "#shared/lib/escape-control-chars.ts";

const RED = "\u001b[31mred";

describe("escaping untrusted text for a terminal", () => {
  test.each([
    [RED, "\\u001b[31mred"],
    ["two\r\nlines", "two\\u000d\\u000alines"],
    ["\u009b2J", "\\u009b2J"],
    ["abc\u202etxt.exe", "abc\\u202etxt.exe"],
    ["Zürich 東京 🖥", "Zürich 東京 🖥"],
  ])("escapes any control characters in %j", (text, shown) => {
    expect(escapeControls(text)).toBe(shown);
  });

  test("preserves newlines in multi-line text", () => {
    expect(escapeControlsInLines(`one\n${RED}`)).toBe("one\n\\u001b[31mred");
  });

  test.each([
    [RED, "\\u001b[31mred"],
    ["over\rwritten\b\f", "over\\u000dwritten\\u0008\\u000c"],
    ["a\nb\tc", "a\nb\tc"],
    ["\u009b2J\u202e", "\\u009b2J\\u202e"],
    ["C:\\u001b \\\\", "C:\\u001b \\\\"],
    ['say "hi"', 'say "hi"'],
  ])("%j parses as harmless text after escaping inside JSON", (text, read) => {
    expect(JSON.parse(escapeControlsInJson(JSON.stringify({ text })))).toEqual({ text: read });
  });
});
