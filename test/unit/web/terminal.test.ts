import { expect, test } from "vitest";

import { keySequenceFor } from "#web/terminal/key-sequences.ts";
import { TerminalEmulator } from "#web/terminal/emulator.ts";

/** Writes text to a new terminal screen one character at a time, like a slow serial line. `^` stands for ESC. */
function screenAfter(printed: string, isSerial = true): TerminalEmulator {
  const screen = new TerminalEmulator({ isSerial });
  for (const char of printed.replaceAll("^", "\u001B")) screen.write(char);
  return screen;
}

const textOf = (screen: TerminalEmulator): string[] =>
  screen.lines().map(({ runs }) =>
    runs
      .map(({ text }) => text)
      .join("")
      .trimEnd(),
  );

test.each([
  ["a carriage return", "10%\r100%", ["100%"]],
  ["an erased letter", "ab\b \bc", ["ac"]],
  ["a line feed alone", "a\nb", ["a", " b"]],
  ["a tab, a bell and padding", "a\tb\u0007\0", ["a       b"]],
  ["an edited line", "abcdef^[4D^[P^[2@XY^[C^[K", ["abXYd"]],
  ["erased parts of a line", "abcdef^[2G^[1K^[4G^[2X", ["  c  f"]],
  ["titles and other strings", "^]0;title\u0007a^]3008;start=x^\\b^P+q6E^\\c", ["abc"]],
  ["modes, queries and character sets", "^[?2004h^[6n^(B^=^[!p^[>0ca", ["a"]],
  ["a full line", `${"x".repeat(80)}\r\ny`, ["x".repeat(80), "y"]],
  ["a wrapped line", "x".repeat(81), ["x".repeat(80), "x"]],
  ["a cleared screen below the scrollback", "boot^[H^[Jlogin", ["boot", "login"]],
  ["cursor moves", "^[2;3Ha^7^[Hb^8c", ["b", "  ac"]],
  ["a scroll region", "a\r\nb\r\nc\r\nd^[2;3r^[3H\nx^[2H^My", ["a", "y", "c", "d"]],
  ["inserted and deleted rows", "a\r\nb\r\nc^[H^[M^[B^[L", ["b", "", "c"]],
  ["huge parameters", "^[99999999999@^[99999999999L^[99999999999Da", ["a"]],
])("a terminal shows %s", (_what, printed, expected) => {
  expect(textOf(screenAfter(printed))).toEqual(expected);
});

test("maps colors to page styles and does not treat extended color arguments as codes", () => {
  expect(screenAfter("^[1;31ma^[22;39;7mb^[mc^[38;5;31md^[48;2;1;7;32me").lines()[0]?.runs).toEqual([
    { text: "a", look: "bad bold" },
    { text: "b", look: "inverse" },
    { text: "cde", look: "" },
    { text: " ", look: "cursor" },
  ]);
});

test("non-serial output starts each line at column 0 and keeps only the last 1024 lines", () => {
  const lines = textOf(screenAfter(Array.from({ length: 2000 }, (_, n) => n).join("\n"), false));
  expect([lines.length, lines[0], lines.at(-1)]).toEqual([1024, "976", "1999"]);
});

test("an unterminated escape sequence does not swallow all later output", () => {
  expect(textOf(screenAfter(`^]${"x".repeat(600)}here`)).join("")).toMatch(/here$/);
});

test.each([
  ["ctrl c", "\u0003"],
  ["ctrl ]", "\u001D"],
  ["Tab", "\t"],
  ["shift Tab", null],
  ["ctrl v", null],
  ["ctrl shift C", null],
  ["meta c", null],
  ["ctrl alt \\", null],
  ["a", null],
])("the keys %s send %j", (keys, expected) => {
  const words = keys.split(" ");
  const [ctrlKey = false, shiftKey = false, altKey = false, metaKey = false] = [
    "ctrl",
    "shift",
    "alt",
    "meta",
  ].map((one) => words.includes(one));
  expect(keySequenceFor({ key: words.at(-1) ?? "", ctrlKey, shiftKey, altKey, metaKey })).toBe(expected);
});
