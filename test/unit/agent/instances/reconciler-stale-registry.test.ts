import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import { InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { forAllKinds, makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";
import { GRANTED_LEASES } from "#test/support/fakes/granted-leases.ts";

// Tests instance reconciliation on an agent whose registry state is stale because it was offline or slow. The missed
// updates arrive during the read barrier.

const UUID = "i-1";
let log: RegistryLog;
let clock: FakeClock;
let runs: FakeRuns;
/** Applies the registry updates that this host receives only through a read barrier. */
let applyMissedUpdates: () => void;
let starts: number;
let reconciler: InstanceReconciler;
const onGone = vi.fn<() => void>();

class CountingDriver extends FakeDriver {
  override start(launch: Parameters<FakeDriver["start"]>[0]): ReturnType<FakeDriver["start"]> {
    starts += 1;
    return super.start(launch);
  }
}

const create = (): void => {
  log.must({
    type: "instance.create",
    ...makeInstanceSpec(1, { kind: "fake", disk_template: "file" }),
    nics: [],
    host: "peer-1",
  });
  log.must({ type: "instance.made", uuid: UUID });
};

beforeEach(() => {
  log = withHosts(1);
  clock = new FakeClock();
  runs = new Map();
  applyMissedUpdates = () => undefined;
  starts = 0;
  onGone.mockClear();
  reconciler = createReconciler(DISKLESS_STUBS.storage);
});
afterEach(() => reconciler[Symbol.asyncDispose]());

function createReconciler(
  storage: ConstructorParameters<typeof InstanceReconciler>[0]["storage"],
): InstanceReconciler {
  return new InstanceReconciler(
    {
      registry: {
        state: log.state,
        submit: () => Promise.reject(new Error("nothing is to be told")),
        readBarrier: async () => {
          const apply = applyMissedUpdates;
          applyMissedUpdates = () => undefined;
          apply();
          return log.state.index;
        },
      },
      clock,
      log: new RecordingLog(),
      self: "peer-1",
      drivers: forAllKinds(new CountingDriver(runs)),
      leases: GRANTED_LEASES,
      ...DISKLESS_STUBS,
      storage,
      onChange: () => undefined,
      onGone,
    },
    UUID,
  );
}

test("keeps running an instance that was created while the agent was offline", async () => {
  const up = { state: "up", run: 99, memory: 128, vcpus: 1 } as const;
  runs.set(UUID, up);
  applyMissedUpdates = create;
  reconciler.start();
  await clock.until(() => onGone.mock.calls.length > 0 || reconciler.report !== null);
  expect(runs.get(UUID)).toEqual(up);
});

describe("an instance that outlived its agent", () => {
  const UP = { state: "up", run: 99, memory: 128, vcpus: 1 } as const;
  const stop = () => log.must({ type: "instance.stop", uuid: UUID, grace_s: 0 });
  const start = () => log.must({ type: "instance.start", uuid: UUID });

  test.each([UP, { state: "ended", run: 99, well: true, why: "it shut down" } as const])(
    "stays $state although the stale registry shows an earlier stop",
    async (run) => {
      create();
      stop();
      runs.set(UUID, run);
      applyMissedUpdates = start;
      reconciler.start();
      await clock.until(() => reconciler.report !== null);
      expect([reconciler.report?.state, runs.get(UUID), starts]).toEqual([run.state, run, 0]);
    },
  );

  test("runs until a quorum confirms its stop", async () => {
    create();
    stop();
    runs.set(UUID, UP);
    applyMissedUpdates = () => {
      throw new Error("no quorum");
    };
    reconciler.start();
    await clock.until(() => reconciler.report !== null);
    expect([reconciler.report?.state, runs.get(UUID)]).toEqual(["up", UP]);
    await clock.until(() => reconciler.report?.state === "down");
    expect(runs.get(UUID)).toBeUndefined();
  });
});

test("stops an instance that is not in the registry", async () => {
  runs.set(UUID, { state: "up", run: 99, memory: 128, vcpus: 1 });
  reconciler.start();
  await clock.until(() => onGone.mock.calls.length > 0);
  expect(runs.get(UUID)).toBeUndefined();
});

test("does not start an instance that was stopped while the agent was offline", async () => {
  create();
  applyMissedUpdates = () => log.must({ type: "instance.stop", uuid: UUID, grace_s: 0 });
  reconciler.start();
  await clock.until(() => reconciler.report?.state === "down" || starts > 0);
  expect(starts).toBe(0);
});

test.each([
  { wanted: "up", isKnown: true },
  { wanted: "down", isKnown: true },
  { wanted: "down", isKnown: false },
])(
  "keeps a disk missing from the stale state only if the current state lists it: %o",
  async ({ wanted: desired, isKnown }) => {
    const local = await mkdtemp(join(tmpdir(), "muster-unit-"));
    onTestFinished(() => rm(local, { recursive: true }));
    const storage = new InstanceStorage({ local, shared: null });
    create();
    if (desired === "down") log.must({ type: "instance.stop", uuid: UUID, grace_s: 0 });
    const disks = [{ uuid: "d-1", name: null, size: 1 }];
    const place = await storage.ensure({
      ...(log.state.instances.get(UUID) as Instance),
      disks,
      made: false,
    });
    const file = place.disks[0]?.path ?? "";
    await writeFile(file, "kept", { flag: "r+" });
    if (isKnown) applyMissedUpdates = () => log.must({ type: "instance.change", uuid: UUID, disks });
    reconciler = createReconciler(storage);
    reconciler.start();
    // Disk I/O takes real time, so a limit in virtual time would expire early on a busy machine.
    await clock.until(() => reconciler.report?.state === desired, Infinity);
    const prefix = await readFile(file, "utf8").then(
      (text) => text.slice(0, 4),
      () => null,
    );
    expect(prefix).toBe(isKnown ? "kept" : null);
  },
);
