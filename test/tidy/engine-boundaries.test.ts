import { dirname, join } from "node:path";

import { expect, test } from "vitest";

import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";

// Code that singles out one engine by name silently gives every other engine the opposite branch. So the code outside
// the engines' directories asks a trait, or an exhaustive table.

const NAMES = EngineKind.enum.flatMap((kind) => [kind, ...Object.keys(ENGINES[kind].forks)]);
const OWN_DIRECTORY = new RegExp(`^(?:agent|shared)/databases/engines/(${EngineKind.enum.join("|")})/`);

/** The tables with a row for each engine or protocol. */
const TABLES = [
  "agent/databases/engines/supported-engines.ts",
  "agent/databases/engines/lease-handlers.ts",
  "shared/databases/engines/engine-logic.ts",
  "shared/databases/engines/read-filters.ts",
];
/** Decides about an external Redis, which only engines with the trait `hasRdbFormat` can follow. */
const EXTERNAL_REDIS = "shared/databases/source/";

const NAME = `(?:["'\`](?:${NAMES.join("|")})["'\`]|\\bDEFAULT_\\w*ENGINE\\b)`;
const QUOTED_NAME = `["'\`](?:${NAMES.join("|")})["'\`]`;
const CAPITALIZED = NAMES.map((name) => name.charAt(0).toUpperCase() + name.slice(1)).join("|");
const SINGLING_OUT = new RegExp(
  [
    // The Redis Enterprise dialect is named `redis` too, and owns paths.
    `(?<!\\b(?:dialect|owner)\\s*[!=]?)[!=]==\\s*${NAME}`,
    `${NAME}\\s*[!=]==`,
    `(?:\\bcase|\\.(?:includes|has|startsWith)\\()\\s*${NAME}`,
    `(?:\\?|\\|\\|)\\s*${QUOTED_NAME}`,
    `${NAME}[^\\]\\n]*\\]\\)?\\.(?:includes|has)\\(`,
    `\\b(?:ENGINES|ENGINE_LOGIC|DRIVERS)(?:\\.(?:${NAMES.join("|")})\\b|\\[${QUOTED_NAME}\\])`,
    `\\bis(?:${CAPITALIZED})\\b`,
  ].join("|"),
  "g",
);

const singlingOutIn = (source: string): string[] => source.match(SINGLING_OUT) ?? [];

function importsOf(path: string): string[] {
  return [...read(path).matchAll(/(?:from |import\()"(#|\.\/)([^"]+)"/g)].map(([, start, rest = ""]) =>
    start === "#" ? rest : join(dirname(path), rest),
  );
}

const sources = repositoryFiles().filter((path) => /^(?:agent|shared|web)\/.*\.tsx?$/.test(path));

test("no code outside an engine's directory singles it out by name", () => {
  const found = sources
    .filter((path) => !OWN_DIRECTORY.test(path))
    .flatMap((path) => singlingOutIn(read(path)).map((text) => `${path}: ${text}`));
  expect(found).toEqual([]);
});

test("only the tables import from an engine's directory", () => {
  const found = sources
    .filter((path) => !TABLES.includes(path))
    .flatMap((path) => {
      const own = path.startsWith(EXTERNAL_REDIS) ? "redis" : OWN_DIRECTORY.exec(path)?.[1];
      const foreign = importsOf(path).filter((other) => (OWN_DIRECTORY.exec(other)?.[1] ?? own) !== own);
      return foreign.map((other) => `${path} imports ${other}`);
    });
  expect(found).toEqual([]);
});

test("the dashboard offers every engine", () => {
  const page = read("web/pages/databases.tsx");
  expect(NAMES.filter((name) => !page.includes(`<option value="${name}">`))).toEqual([]);
});

test.each([
  ['engine === "redis"', true],
  ['engines.get(uuid) !==\n  "tarantool"', true],
  ['"valkey" === product', true],
  ["kind !== DEFAULT_ENGINE", true],
  ['case "tarantool":', true],
  ['engine ?? "tarantool"', true],
  ['shards ? "tarantool" : other', true],
  ['["redis", "other"].includes(engine)', true],
  ['engines.includes("redis")', true],
  ["ENGINES.redis.comparator", true],
  ["const isRedis = check();", true],
  ['dialect === "redis"', false],
  ["engine ?? DEFAULT_ENGINE", false],
  ["isRedisEnterpriseVersion(text)", false],
])("%j singles out an engine: %s", (source, expected) => {
  expect(singlingOutIn(source).length > 0).toBe(expected);
});
