import { expect, test } from "vitest";

import { HOST_FACTS_BYTES_MAX } from "#shared/lib/limits.ts";
import { fitInstanceReports } from "#shared/model/fit-instance-reports.ts";
import {
  INSTANCE_WHY_CHARS_MAX,
  INSTANCES_PER_HOST_MAX,
  type InstanceReport,
} from "#shared/model/instance-reports.ts";

test("a full host whose instances all fail reports each one, and the first ones in full", () => {
  const why = "é".repeat(INSTANCE_WHY_CHARS_MAX);
  const reports = Array.from({ length: INSTANCES_PER_HOST_MAX }, (): InstanceReport => ({
    uuid: crypto.randomUUID(),
    state: "failed",
    memory: 1024,
    vcpus: 0.25,
    why,
    end: { why, code: 1, at: Date.now(), said: why },
  }));
  const fitted = fitInstanceReports(reports);
  expect(Buffer.byteLength(JSON.stringify(fitted))).toBeLessThan(0.8 * HOST_FACTS_BYTES_MAX);
  expect(fitted).toMatchObject(reports.map(({ uuid, state }) => ({ uuid, state, end: { code: 1 } })));
  expect(fitted.slice(0, 32)).toEqual(reports.slice(0, 32));
});
