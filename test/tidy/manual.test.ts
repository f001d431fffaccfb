import { dirname, join } from "node:path";

import { expect, test } from "vitest";

import { read, repositoryFiles } from "#test/tidy/files.ts";
import { TABLES, withTable } from "#test/tidy/manual.ts";

const files = repositoryFiles();

test.each(TABLES)(
  "%s has its tables as they are made (else run: node test/tidy/manual.ts)",
  (page, head, rowsOf) => {
    expect(read(page)).toBe(withTable(page, head, rowsOf()));
  },
);

/** By the Debian package. */
function isInstalled(path: string): boolean {
  return (
    ["README.md", "CHANGELOG.md"].includes(path) || (path.startsWith("docs/") && !path.endsWith(".jsonl"))
  );
}

test("installed pages link to installed ones only", () => {
  const pages = files.filter((path) => path.endsWith(".md") && isInstalled(path));
  const targets = pages.flatMap((page) =>
    [...read(page).matchAll(/\]\(([^):#\s]+)[)#]/g)].map(([, path = ""]) => join(dirname(page), path)),
  );
  expect(targets.length).toBeGreaterThan(50);
  expect(targets.filter((path) => !isInstalled(path))).toEqual([]);
});
