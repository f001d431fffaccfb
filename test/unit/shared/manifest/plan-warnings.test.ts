import { expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { planManifest } from "#shared/manifest/manifest.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

test("a manifest's plan repeats the warnings of its job, and no other line of the log", () => {
  const { liveness, report } = makeHostView({}, { memory: 1600 });
  const host = { liveness, report: report && { ...report, engines: ["redis"] } };
  const clusterView = clusterViewOf(withHosts(1), [host]);
  const { notes } = runToCompletion(
    planManifest(
      { clusterView, at: 0 as EpochMs, random: new Prng(0) },
      { databases: { shop: { memory: "1G" } } },
      {
        by: "admin",
        prunes: false,
        newUuid: () => crypto.randomUUID(),
        cipher: NO_CIPHER,
        openLogins: () => expect.unreachable(),
        parseSetting: () => expect.unreachable(),
        reports: { statusOf: () => undefined, isInGrace: () => false },
      },
    ),
  );
  expect(notes).toEqual([expect.stringMatching(/^warning: .* for shop, but not for its replica buffer/)]);
});
