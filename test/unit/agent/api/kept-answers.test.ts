import { expect, test } from "vitest";

import { KeptAnswers } from "#agent/api/kept-answers.ts";

/** Creates a 25-byte cache of 10-byte responses and records which responses it computes. */
function kept() {
  const source = { version: "1", news: 0 };
  const made: string[] = [];
  const answers = new KeptAnswers(
    { version: () => source.version, news: () => source.news },
    { toText: (value) => Buffer.from(String(value).padEnd(10)), bytesMax: 25 },
  );
  const ask = (name: string): string =>
    answers
      .text(name, () => {
        made.push(name);
        return `${name}${source.version}`;
      })
      .toString()
      .trim();
  return { source, made, answers, ask };
}

test("caches a response until its inputs change", () => {
  const { source, made, answers, ask } = kept();
  expect([ask("a"), ask("a"), made]).toEqual(["a1", "a1", ["a"]]);
  source.version = "2";
  expect([answers.has("a"), ask("a"), answers.has("a")]).toEqual([false, "a2", true]);
  source.news = 1;
  expect([answers.has("a"), ask("a"), made.length]).toEqual([false, "a2", 3]);
});

test("evicts the oldest responses when full, but never the newest", () => {
  const { made, ask, answers } = kept();
  for (const name of ["a", "b", "c", "c"]) ask(name);
  expect([made, answers.has("a"), answers.has("b"), answers.has("c")]).toEqual([
    ["a", "b", "c"],
    false,
    true,
    true,
  ]);
  answers.text("long", () => Buffer.alloc(100));
  expect([answers.has("b"), answers.has("c"), answers.has("long")]).toEqual([false, false, true]);
  ask("d");
  expect([answers.has("long"), answers.has("d")]).toEqual([false, true]);
});
