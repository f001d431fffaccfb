import { setImmediate } from "node:timers/promises";

import { expect, test } from "vitest";

import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import type { Liveness, Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";

const HEAL = {
  detection: { node_update_timeout: 60, detection_modes: [{ type: "NODE_STATUS_POLLING" }] },
  recovery: { actions: [{ name: "RECREATE" }] },
};
const onChange = () => ({ [Symbol.dispose]: () => undefined });

/** Returns after how many seconds a health policy replaces the instances of a host that does not report them. */
async function secondsUntilReplaced(liveness: Liveness): Promise<number | null> {
  const log = withScalingGroup("senlin.policy.health-1.1", HEAL);
  const { state } = log;
  const { membership } = clusterViewOf(log, [makeHostView(), { ...makeHostView(), liveness }]);
  const submit = async (command: Command) => log.must(command);
  const controller = new ScalingGroupController({
    registry: { state, submit, onChange } as unknown as Registry,
    membership: { ...membership, onChange } as unknown as Membership,
    clock: new FakeClock(),
    log: new RecordingLog(),
  });
  for (let second = 0; second < 90; second += 1) {
    controller.run({ state, nowMs: second * 1000, runAgain: () => undefined });
    await setImmediate();
    if (liveJobs(state).length > 0) return second;
  }
  return null;
}

test("a health policy replaces the instances of a dead host as soon as they count as failed", async () => {
  expect(await secondsUntilReplaced("dead")).toBe(4);
});

test.each<Liveness>(["left", "unknown"])(
  "a health policy waits for a restarting agent whose liveness is %s",
  async (liveness) => {
    expect(await secondsUntilReplaced(liveness)).toBe(20);
  },
);

test("a health policy gives a host that responds the group's timeout to start its instances", async () => {
  expect(await secondsUntilReplaced("alive")).toBe(60);
});
