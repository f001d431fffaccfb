import { expect, test } from "vitest";

import { jobOf, listedJobs } from "#shared/jobs/job-list.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

test("lists active and recently finished jobs; older ones remain accessible by id", () => {
  const log = new RegistryLog();
  log.must(makeCluster(makeMember(1)));
  const tasks = [{ peer: "peer-1", params: {} }];
  const long = { do: "hosts" as const, work: "make", timeout_ms: 1, tasks };
  for (const steps of [[long], ...Array.from({ length: 600 }, () => [])])
    log.must(jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, { name: "a" }));
  const ids = listedJobs(log.state).map(({ id }) => id);
  expect([ids.length, ids[0], ids[1], ids.at(-1)]).toEqual([513, 1, 90, 601]);
  expect(jobOf(log.state, 2)?.status).toBe("success");
  expect(jobOf(log.state, 602)).toBeNull();
});
