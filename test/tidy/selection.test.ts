import { expect, test } from "vitest";

import { AREAS, LANDING_SETS, selectTests } from "#test/selection.ts";
import { read } from "#test/tidy/repository-files.ts";

test("every test file is in `npm test`, the slow set or an area", () => {
  const covered = selectTests(["quick", "slow", ...Object.keys(AREAS)]);
  expect([...selectTests([]).difference(covered)]).toEqual([]);
});

test("only files that .ci/run selects have a short form", () => {
  const others = selectTests([]).difference(selectTests(Object.keys(LANDING_SETS)));
  expect([...others].filter((file) => read(file).includes("IS_EXTENDED"))).toEqual([]);
});

test.each(Object.keys(AREAS))("DEVELOPING says when to run the area %s", (area) => {
  expect(read("docs/internals/DEVELOPING.md")).toContain(`| \`${area}\` |`);
});
