import { expect, test, vi } from "vitest";

import { ReplicaReplacementController } from "#agent/controllers/replica-replacement.ts";
import { epochMs } from "#shared/lib/time.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";

test("submits a job within seconds of a host becoming available, then at most once a minute", () => {
  const registry = withReplicaSet(["a", "b", "c"], { hosts: 4, engine: "redis" });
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

test.each([
  [
    [2, 4],
    [2, 2, 2],
  ],
  [
    [2, 4, 6, 7],
    [1, 1, 2],
  ],
])("with the hosts %o of seven lost, two databases get %o jobs over time", (lost, expected) => {
  const registry = withReplicaSet(["a", "b", "c", "d"], { hosts: 7, engine: "redis" });
  const nodesOf = (...uuids: string[]) => uuids.map((uuid, i) => ({ uuid, master: i === 0 }));
  const other = SET.replace(/1$/, "2");
  registry.must({ type: "replicaset.update", uuid: SET, nodes: nodesOf("a", "b"), copies: 2 });
  registry.must({ type: "replicaset.create", uuid: other, nodes: nodesOf("c", "d") });
  registry.must({ type: "replicaset.update", uuid: other, nodes: nodesOf("c", "d"), copies: 2 });
  registry.must({ type: "config.apply" });
  for (const [replicaset, node] of Object.entries({ [SET]: "a", [other]: "c" }))
    registry.must({ type: "master.grant", replicaset, term: 0, node, position: null, version: 2 });
  const peers = lost.map((n) => `peer-${n}`);
  for (const peer of peers) registry.must({ type: "member.set_failed", peer, failed: true });
  const { state } = registry;
  const [submit, view] = [vi.fn(), vi.fn()];
  const report = { ...makeHostView().report, engines: ["redis"] };
  view.mockImplementation((peer: string) => ({ liveness: peers.includes(peer) ? "dead" : "alive", report }));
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
  expect([0, 9000, 10_000].map(jobsAt)).toEqual(expected);
});
