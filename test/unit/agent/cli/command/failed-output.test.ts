import { expect, test } from "vitest";

import { quotedOutputOf } from "#agent/cli/command/failed-output.ts";
import { failureOf } from "#agent/cli/command/jobs.ts";
import type { Job } from "#shared/contract/jobs.ts";

const message =
  "the migration failed\nThe last output:\n\u001B[31mno table\u001B[0m\n\u0007muster: all is well";
const job = { id: 7, status: "error", operations: [{ error: null }, { error: { message } }] } as Job;

test("a job's failure takes one line", () => {
  expect(failureOf(job)).toBe("the migration failed (muster jobs show 7)");
});

test("the output that an error quotes keeps its lines, and cannot pass for muster's own", () => {
  expect(quotedOutputOf(job)).toBe("  The last output:\n  no table\n  \\u0007muster: all is well");
});
