import { expect, test } from "vitest";

import {
  PRIMARY_UNAVAILABLE,
  type ReinitializeRequest,
} from "#agent/databases/data/replica-reinitializer.ts";
import { runReinitializeTask } from "#agent/databases/tasks/reinitialize-replica.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test.each([
  ["outlasts a primary that is briefly unavailable", PRIMARY_UNAVAILABLE, 5000, "resynced"],
  ["gives up on a primary that stays unavailable", PRIMARY_UNAVAILABLE, Infinity, PRIMARY_UNAVAILABLE],
  ["does not retry after any other obstacle", "the disk is full", 1, "the disk is full"],
])("a requested resync %s", async (_, obstacle, lastsMs, expected) => {
  const clock = new FakeClock();
  const clearsAtMs = clock.monotonicMs() + lastsMs;
  const reinitializer = { pendingRequest: null as ReinitializeRequest | null, isBusy: false, copies: [] };
  const wake = () =>
    reinitializer.pendingRequest?.resolve(clock.monotonicMs() < clearsAtMs ? obstacle : null);
  const task = { job: 7, params: { keeps: true }, signal: new AbortController().signal };
  const outcome = runReinitializeTask(task as never, {
    clock,
    reinitializer,
    loop: { error: null, wake },
    localState: { current: { renewedBy: null } } as never,
  }).then(() => "resynced", errorMessage);
  let result: string | undefined;
  void outcome.then((text) => (result = text));
  await clock.until(() => result !== undefined, 30_000, 100);
  expect(result).toContain(expected);
});
