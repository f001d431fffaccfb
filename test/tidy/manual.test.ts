import { dirname, join } from "node:path";

import { expect, test } from "vitest";

import { scriptsOf } from "#test/support/manual.ts";
import { read, repositoryFiles } from "#test/tidy/files.ts";
import { TABLES, withTable } from "#test/tidy/manual.ts";

const files = repositoryFiles();

test.each(TABLES)(
  "%s has its tables as they are made (else run: node test/tidy/manual.ts)",
  (page, head, rowsOf) => {
    expect(read(page)).toBe(withTable(page, head, rowsOf()));
  },
);

test.each(["START", "OUTAGE", "DATABASES"])("a test runs each script of %s", (page) => {
  const taking = new RegExp(`printed\\(\\s*"${page}",\\s*"([^"]+)"`, "g");
  const beginnings = files
    .filter((path) => path.endsWith(".test.ts"))
    .flatMap((path) => [...read(path).matchAll(taking)].map(([, beginning = ""]) => beginning));
  expect(scriptsOf(page).filter((script) => !beginnings.some((one) => script.startsWith(one)))).toEqual([]);
});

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
