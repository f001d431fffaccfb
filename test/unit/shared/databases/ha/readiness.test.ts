import { expect, test } from "vitest";

import { hasCaughtUp, whyNotReady } from "#shared/databases/ha/readiness.ts";
import { FULL_SYNC, linkTo, redisReport } from "#test/support/fakes/redis-report.ts";

const DOWN = [{ ...linkTo("a"), state: "down", lagS: null, error: "down for 1 s" }];

test.each<[string, Parameters<typeof redisReport>[0], string | undefined]>([
  ["has caught up", {}, undefined],
  ["is behind", { position: "h:8" }, "lagging"],
  ["is loading", { history: [] }, "syncing"],
  ["is receiving a snapshot", FULL_SYNC, "syncing"],
  ["has no append-only file yet", { lacksAof: true }, "syncing"],
  ["is about to restart", { isRestarting: true }, "syncing"],
  ["has lost its link", { replication: DOWN }, "unreachable"],
  ["has not connected since its restart", { replication: DOWN, restored: true }, "stopped"],
  ["has diverged", { diverged: true }, "stopped"],
])("the state of a replica that %s", (_, report, state) => {
  const replica = redisReport(report);
  expect(whyNotReady(replica, hasCaughtUp("redis", replica, redisReport()))?.state).toBe(state);
});
