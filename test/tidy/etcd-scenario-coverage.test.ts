import { existsSync } from "node:fs";
import { join } from "node:path";

import { describe, expect, test } from "vitest";

import { read, ROOT } from "#test/tidy/repository-files.ts";

// Checks that etcd-scenarios.md, which maps etcd's Raft scenarios to muster's tests, names existing tests.

const DIRECTORY = "test/unit/shared/cluster/consensus";

interface Row {
  readonly scenario: string;
  /** The test file that covers the etcd scenario, or null if the scenario does not apply. */
  readonly file: string | null;
  /** Titles of the tests that cover the etcd scenario. */
  readonly tests: readonly string[];
  /** The reason why the etcd scenario has no test. */
  readonly why: string;
}

/** Parses the rows of the Markdown table. */
function rowsOf(document: string): Row[] {
  return document
    .split("\n")
    .filter((line) => line.startsWith("| "))
    .slice(1)
    .map((line) => {
      const [scenario = "", here = "", what = ""] = line
        .split("|")
        .slice(1)
        .map((cell) => cell.trim());
      const file = /^`([\w.-]+)`$/.exec(here)?.[1] ?? null;
      const tests = [...what.matchAll(/"([^"]+)"/g)].map(([, title = ""]) => title);
      return { scenario, file, tests, why: file === null && here === "–" ? what : "" };
    });
}

/** Returns the test titles in a source file. A parameterized test yields its title template. */
function titlesIn(source: string): Set<string> {
  return new Set([...source.matchAll(/(?<!describe)\(\s*"([^"]+)",\s*\(/g)].map(([, title = ""]) => title));
}

function validateRows(rows: readonly Row[]): string[] {
  return rows.flatMap(({ scenario, file, tests, why }) => {
    if (file === null) return why === "" ? [`${scenario}: neither a test nor a reason`] : [];
    if (!existsSync(join(ROOT, DIRECTORY, file))) return [`${scenario}: there is no file ${file}`];
    if (tests.length === 0) return [`${scenario}: names no test of ${file}`];
    const titles = titlesIn(read(`${DIRECTORY}/${file}`));
    return tests.filter((title) => !titles.has(title)).map((title) => `${file}: there is no test "${title}"`);
  });
}

describe("etcd scenario table", () => {
  const document = read(`${DIRECTORY}/etcd-scenarios.md`);
  const rows = rowsOf(document);

  test("every scenario names an existing test or a reason", () => {
    expect(rows.length).toBeGreaterThan(40);
    expect(validateRows(rows)).toEqual([]);
  });

  test("references every edge-case test file", () => {
    const named = new Set(rows.map(({ file }) => file));
    for (const topic of [
      "election",
      "leadership-transfer",
      "membership",
      "replication",
      "disk",
      "snapshot",
    ]) {
      expect(named).toContain(`edge-cases-${topic}.test.ts`);
    }
  });

  test.each([
    { what: "a missing test", row: '| x | `quorum.test.ts` | "no such test" |' },
    {
      what: "a group of tests instead of a test",
      row: '| x | `edge-cases-snapshot.test.ts` | "a follower that fetches a snapshot" |',
    },
    { what: "a missing file", row: '| x | `nowhere.test.ts` | "its own pre-vote is no vote" |' },
    { what: "a file without a test", row: "| x | `quorum.test.ts` | majorities |" },
    { what: "empty cells", row: "| x |  |  |" },
    { what: "no reason", row: "| x | – |  |" },
  ])("detects a row with $what", ({ row }) => {
    const table = `| etcd | here | test |\n|---|---|---|\n${row}\n`;
    expect(rowsOf(table)).toHaveLength(1);
    expect(validateRows(rowsOf(table))).toHaveLength(1);
  });
});
