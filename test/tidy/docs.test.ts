import { basename, dirname, join } from "node:path";

import { expect, test } from "vitest";

import { ADVISORY_KINDS, ISSUE_KINDS } from "#shared/issues/rule-types.ts";
import { read, repositoryFiles } from "#test/tidy/repository-files.ts";
import { TABLES, withTable } from "#test/tidy/generate-doc-tables.ts";

const files = repositoryFiles();

test.each(TABLES)(
  "the generated tables in %s are up to date (else run: node test/tidy/generate-doc-tables.ts)",
  (page, head, rowsOf) => {
    expect(read(page)).toBe(withTable(page, head, rowsOf()));
  },
);

/** Returns whether the Debian package installs this documentation file. */
function isInstalled(path: string): boolean {
  return (
    ["README.md", "CHANGELOG.md"].includes(path) || (path.startsWith("docs/") && !path.endsWith(".jsonl"))
  );
}

test("packaged pages link only to packaged files", () => {
  const pages = files.filter((path) => path.endsWith(".md") && isInstalled(path));
  const targets = pages.flatMap((page) =>
    [...read(page).matchAll(/\]\(([^):#\s]+)[)#]/g)].map(([, path = ""]) => join(dirname(page), path)),
  );
  expect(targets.length).toBeGreaterThan(50);
  expect(targets.filter((path) => !isInstalled(path))).toEqual([]);
});

test("the README links to every page, and no two have the same name", () => {
  const pages = files.filter((path) => /^docs\/(\w+\/)?[\w-]+\.md$/.test(path));
  expect(pages.filter((page) => !read("README.md").includes(`(${page}`))).toEqual([]);
  expect(new Set(pages.map((page) => basename(page))).size).toBe(pages.length);
});

const GUIDE_WORDS_MAX = 899;

test("each guide has under 900 words (else split it, or move its corner cases to the reference)", () => {
  const guides = files.filter((path) => /^docs\/(START|guides\/.*)\.md$/.test(path));
  expect(guides.length).toBeGreaterThan(20);
  expect(guides.filter((path) => read(path).trim().split(/\s+/).length > GUIDE_WORDS_MAX)).toEqual([]);
});

test("every page that a message or comment names exists", () => {
  const sources = files.filter((path) => /^(agent|shared|web|systemd|packaging)\//.test(path));
  const named = sources.flatMap((path) => read(path).match(/\bdocs\/[\w/-]+\.md\b/g) ?? []);
  expect(named.length).toBeGreaterThan(20);
  expect(named.filter((page) => !files.includes(page))).toEqual([]);
});

test.each([
  ["Critical issues", "critical"],
  ["Warnings", "warning"],
  ["Advisories", "advisory"],
])("the API's reference explains all %s", (heading, severity) => {
  const [, section = ""] = read("docs/reference/api/native.md").split(`\n### ${heading}\n`);
  const explained = section.split("\n#")[0]?.match(/(?<=^\| `)\w+(?=` \| [^|]+\. \|$)/gm) ?? [];
  const kinds = Object.entries(ISSUE_KINDS).flatMap(([kind, level]) =>
    (ADVISORY_KINDS.has(kind) ? "advisory" : level) === severity ? kind : [],
  );
  expect(explained.toSorted()).toEqual(kinds.toSorted());
});
