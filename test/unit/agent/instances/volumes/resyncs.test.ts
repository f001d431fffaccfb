import { expect, test } from "vitest";

import { Resyncs } from "#agent/instances/volumes/resyncs.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { SilentLog } from "#test/sim/cluster/silent-log.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

const VOLUME = { replica: { host: "peer-2" } } as Volume;

function setUp() {
  const clock = new FakeClock();
  let error: Error | null = null;
  const mirror = {
    renew: () => Promise.resolve(VOLUME),
    resync: () => (error === null ? Promise.resolve() : Promise.reject(error)),
  };
  const resyncs = new Resyncs({ clock, log: new SilentLog(), mirror, wake: () => {} });
  /** Tries each second. */
  const tryFor = async (seconds: number, outcome: Error | null): Promise<void> => {
    error = outcome;
    for (let i = 0; i < seconds; i += 1) {
      await resyncs.startIfDue(VOLUME);
      await clock.advance(1000);
    }
  };
  return { resyncs, tryFor };
}

test("a host counts as failing only after longer than a reboot takes to be noticed, and until a success", async () => {
  const { resyncs, tryFor } = setUp();
  await tryFor(12, new Error("unreachable"));
  expect(resyncs.failingHosts).toEqual([]);
  await tryFor(8, new Error("unreachable"));
  expect(resyncs.failingHosts).toEqual(["peer-2"]);
  await tryFor(20, null);
  expect([resyncs.failingHosts, resyncs.lastErrorWith("peer-2")]).toEqual([[], undefined]);
});

test.each([
  [20, ["peer-2"]],
  [70, []],
])(
  "losses of a replica add up only if they soon follow its resyncs (after %i s)",
  async (seconds, failing) => {
    const { resyncs, tryFor } = setUp();
    for (let i = 0; i < 4; i += 1) {
      await tryFor(seconds, null);
      resyncs.noteLoss("peer-2");
    }
    expect(resyncs.failingHosts).toEqual(failing);
  },
);
