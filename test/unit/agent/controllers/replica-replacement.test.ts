import { expect, test, vi } from "vitest";

import { ReplicaReplacementController } from "#agent/controllers/replica-replacement.ts";
import { epochMs } from "#shared/lib/time.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";

test("submits a job within seconds of a host becoming available, then at most once a minute", () => {
  const registry = withReplicaSet(["a", "b", "c"], { hosts: 4, level: 3, engine: "redis" });
  const nodes = ["a", "b", "c"].map((uuid, i) => ({ uuid, master: i === 0 }));
  registry.must({ type: "replicaset.update", uuid: SET, nodes, copies: 3 });
  registry.must({ type: "config.apply" });
  registry.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 2 });
  registry.must({ type: "member.set_failed", peer: "peer-3", failed: true });
  const { state } = registry;
  const [submit, view] = [vi.fn(), vi.fn()];
  const controller = new ReplicaReplacementController({
    registry: { submit },
    membership: { view },
    clock: { now: () => epochMs(state.at + 3_600_000) },
    log: new RecordingLog(),
  });
  const jobsAt = (nowMs: number): number => {
    controller.run({ state, nowMs });
    return submit.mock.calls.length;
  };

  view.mockReturnValue({ liveness: "unknown", report: null });
  expect(jobsAt(0)).toBe(0);
  view.mockReturnValue({ liveness: "alive", report: { ...makeHostView().report, engines: ["redis"] } });
  expect([2000, 61_000, 62_000].map(jobsAt)).toEqual([1, 1, 2]);
});
