import { expect, test } from "vitest";

import { ResponseCache } from "#agent/api/http/response-cache.ts";

/** Creates a 25-byte cache of 10-byte responses and records which responses it computes. */
function createCache() {
  const source = { version: "1", news: 0 };
  const made: string[] = [];
  const responses = new ResponseCache(
    { version: () => source.version, updateCount: () => source.news },
    { serialize: (value) => Buffer.from(String(value).padEnd(10)), bytesMax: 25 },
  );
  const get = (name: string): string =>
    responses
      .text(name, () => {
        made.push(name);
        return `${name}${source.version}`;
      })
      .toString()
      .trim();
  return { source, made, responses, ask: get };
}

test("caches a response until its inputs change", () => {
  const { source, made, responses, ask: get } = createCache();
  expect([get("a"), get("a"), made]).toEqual(["a1", "a1", ["a"]]);
  source.version = "2";
  expect([responses.has("a"), get("a"), responses.has("a")]).toEqual([false, "a2", true]);
  source.news = 1;
  expect([responses.has("a"), get("a"), made.length]).toEqual([false, "a2", 3]);
});

test("evicts the oldest responses when full, but never the newest", () => {
  const { made, ask: get, responses } = createCache();
  for (const name of ["a", "b", "c", "c"]) get(name);
  expect([made, responses.has("a"), responses.has("b"), responses.has("c")]).toEqual([
    ["a", "b", "c"],
    false,
    true,
    true,
  ]);
  responses.text("long", () => Buffer.alloc(100));
  expect([responses.has("b"), responses.has("c"), responses.has("long")]).toEqual([false, false, true]);
  get("d");
  expect([responses.has("long"), responses.has("d")]).toEqual([false, true]);
});
