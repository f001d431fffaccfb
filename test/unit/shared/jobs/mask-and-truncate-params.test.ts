import { expect, test } from "vitest";

import { sanitizeParams } from "#shared/jobs/mask-and-truncate-params.ts";
import { JOB_PARAMS_CHARS_MAX } from "#shared/registry/limits.ts";

test("masks secrets by key name, at any depth and in any naming style", () => {
  const osparams_secret = { root_password: "x" };
  const given = { name: "a", osparams_secret, hv: [{ "VNC-Password": "x", apiKey: "x" }], rapi_token: null };
  expect(sanitizeParams(given)).toEqual({
    name: "a",
    osparams_secret: "[secret]",
    hv: [{ "VNC-Password": "[secret]", apiKey: "[secret]" }],
    rapi_token: null,
  });
});

test.each(["DB_PASS", "dbPwd", "pass", "root-pass"])("masks %s", (name) => {
  expect(sanitizeParams({ [name]: "x" })).toEqual({ [name]: "[secret]" });
});

test.each(["bypass", "passive", "compass_host"])("does not mask %s", (name) => {
  expect(sanitizeParams({ [name]: "x" })).toEqual({ [name]: "x" });
});

test("truncates large parameters to stay within the size limit", () => {
  const tags = Array.from({ length: 4096 }, (_, n) => `${n}`.padStart(128, "x"));
  const deep = { a: { b: { c: { d: { e: { f: { g: { h: { i: 1 } } } } } } } } };
  const shown = sanitizeParams({ kind: "cluster", tags, note: "y".repeat(2000), deep });
  expect(shown).toMatchObject({ kind: "cluster" });
  expect((shown["tags"] as string[]).at(-1)).toBe("…");
  expect(JSON.stringify(shown).length).toBeLessThan(JOB_PARAMS_CHARS_MAX);
});
