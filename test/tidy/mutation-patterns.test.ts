import { existsSync } from "node:fs";
import { join } from "node:path";

import { describe, expect, test } from "vitest";

import { MUTATION_GROUPS } from "#test/faults/mutations/groups.ts";
import { read, ROOT } from "#test/tidy/repository-files.ts";
import { LANDING_SETS } from "#test/selection.ts";

// `npm run test:mutations` is too slow to run on every change. These tests detect mutations that no longer apply to the code.

describe.each(MUTATION_GROUPS)("mutations of $area", ({ tests, mutations }) => {
  test("the listed tests exist and are part of `.ci/run`", () => {
    expect(tests).not.toEqual([]);
    for (const path of tests) {
      expect(path).toMatch(/^test\/(?:unit|tidy|contract|sim|integration\/(?:engines|programs))\//);
      if (path.startsWith("test/integration/")) expect(LANDING_SETS.drivers()).toContain(path);
      expect(existsSync(join(ROOT, path)), path).toBe(true);
    }
  });

  test.each(mutations)("$name: each text to replace is on one line and occurs once", ({ edits }) => {
    for (const { file, find } of edits) {
      expect(find).not.toContain("\n");
      expect(read(file).split(find).length - 1, `"${find}" in ${file}`).toBe(1);
    }
  });
});
