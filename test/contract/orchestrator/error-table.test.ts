import { readFileSync } from "node:fs";

import { describe, expect, test } from "vitest";

import { toOrchestratorError } from "#agent/api/dialects/tarantool-orchestrator/errors.ts";
import { errorExamples } from "#test/support/error-examples.ts";

// Error codes are a stable contract, so docs/reference/api/COMMON.md and the implementation must agree.

const PAGE = readFileSync(new URL("../../../docs/reference/api/COMMON.md", import.meta.url), "utf8");

interface Row {
  readonly code: number;
  readonly name: string;
  readonly status: number;
}

const documented = [...PAGE.matchAll(/^\| (\d+) \| `(\w+)` \| (\d+) \|/gm)].map(
  ([, code, name = "", status]): Row => ({ code: Number(code), name, status: Number(status) }),
);

const actual = errorExamples().map((error): Row => {
  const { status, body } = toOrchestratorError(error);
  const { code } = (body as { readonly error: { readonly code: number } }).error;
  return { code, name: error.kind, status };
});

/** Errors with a dedicated numeric code. */
const numbered = actual.filter(({ code }) => code < 1000);

/** Codes reserved for errors of other APIs, as written in the docs: `210 to 215, 217`. */
const [, takenText = ""] = /^Error numbers reserved for other APIs: (.*)\.$/m.exec(PAGE) ?? [];
const taken = takenText.split(", ").flatMap((range) => {
  const [first = 0, last = first] = range.split(" to ").map(Number);
  return Array.from({ length: last - first + 1 }, (_, n) => first + n);
});

describe("the error table", () => {
  test("matches the implementation and is sorted by code", () => {
    const own = numbered.filter(({ code }) => !taken.includes(code));
    expect(documented).toEqual(own.toSorted((a, b) => a.code - b.code));
    expect(numbered.map(({ code }) => code)).toEqual(expect.arrayContaining(taken));
  });

  test("has unique, non-zero codes", () => {
    expect(new Set(numbered.map(({ code }) => code)).size).toBe(numbered.length);
    expect(numbered.every(({ code }) => code > 0)).toBe(true);
  });

  test("other errors use 1000 plus their HTTP status", () => {
    const others = actual.filter((row) => !numbered.includes(row));
    expect(others.length).toBeGreaterThan(0);
    for (const { code, name, status } of others) expect(code, name).toBe(1000 + status);
  });

  test("uses 404 for missing objects and 409 for conflicts", () => {
    for (const { name, status } of actual) {
      if (/_not_(found|registered|discovered)$/.test(name)) expect(status, name).toBe(404);
      if (/_(exists|in_use)$/.test(name)) expect(status, name).toBe(409);
    }
  });
});
