import { expect, test } from "vitest";

import { Handovers } from "#agent/instances/volumes/handovers.ts";
import type { VolumeReconciler } from "#agent/instances/volumes/volume-reconciler.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { SilentLog } from "#test/sim/cluster/silent-log.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { withHosts } from "#test/support/instances/instance-builders.ts";
import { createVolume, createVolumeUser } from "#test/support/instances/volume-builders.ts";

test("a move is canceled if a volume joins its set, and its target no longer takes any", async () => {
  const [log, clock] = [withHosts(3), new FakeClock()];
  for (const id of ["a", "b"]) log.must(createVolume(id));
  log.must({ type: "volume.move", id: "a", to: "peer-2" });
  log.must(createVolumeUser(1, { named: ["a", "b"] }));
  const role = { role: "drained", promote: true, leads: false, candidate: false, answers: true } as const;
  log.must({ type: "member.assign_role", peer: "peer-2", ...role });
  const submit = ((command: Command) => Promise.resolve(log.apply(command))) as unknown as Registry["submit"];
  const handovers = new Handovers({
    registry: { state: log.state, submit },
    self: "peer-1",
    clock,
    log: new SilentLog(),
    reconcilerOf: () => ({ owned: { resyncs: { forget: () => {} } } }) as unknown as VolumeReconciler,
    holdUsers: () => Promise.resolve(new DisposableStack()),
    downMs: () => null,
  });
  handovers.update(new AbortController().signal);
  await clock.advance(1000);
  expect([...log.state.volumes.values()].map(({ next }) => next)).toEqual([null, null]);
  expect(handovers.failureOf("a")).toMatch(/is drained/);
});
