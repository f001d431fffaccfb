import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake.ts";
import { InstanceKeeper } from "#agent/instances/keeper.ts";
import { Storage } from "#agent/instances/storage.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { forAllKinds, wantInstance, withHosts } from "#test/support/instances.ts";
import { RecordingLog } from "#test/support/recording-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { WITHOUT_DISKS } from "#test/support/without-disks.ts";

// Tests instance reconciliation on an agent whose registry state is stale because it was offline or slow. The missed
// updates arrive during the read barrier.

const UUID = "i-1";
let log: RegistryLog;
let clock: FakeClock;
let runs: FakeRuns;
/** Applies the registry updates that this host receives only through a read barrier. */
let news: () => void;
let starts: number;
let keeper: InstanceKeeper;
const onGone = vi.fn<() => void>();

class CountedDriver extends FakeDriver {
  override start(launch: Parameters<FakeDriver["start"]>[0]): ReturnType<FakeDriver["start"]> {
    starts += 1;
    return super.start(launch);
  }
}

const create = (): void => {
  log.must({
    type: "instance.create",
    ...wantInstance(1, { kind: "fake", disk_template: "file" }),
    nics: [],
    host: "peer-1",
  });
  log.must({ type: "instance.made", uuid: UUID });
};

beforeEach(() => {
  log = withHosts(1);
  clock = new FakeClock();
  runs = new Map();
  news = () => undefined;
  starts = 0;
  onGone.mockClear();
  keeper = keeperWith(WITHOUT_DISKS.storage);
});
afterEach(() => keeper[Symbol.asyncDispose]());

function keeperWith(storage: ConstructorParameters<typeof InstanceKeeper>[0]["storage"]): InstanceKeeper {
  return new InstanceKeeper(
    {
      registry: {
        state: log.state,
        submit: () => Promise.reject(new Error("nothing is to be told")),
        readBarrier: async () => {
          const told = news;
          news = () => undefined;
          told();
          return log.state.index;
        },
      },
      clock,
      log: new RecordingLog(),
      self: "peer-1",
      drivers: forAllKinds(new CountedDriver(runs)),
      leases: { take: async () => Infinity, drop: () => undefined, has: () => true },
      ...WITHOUT_DISKS,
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
  news = create;
  keeper.start();
  await clock.until(() => onGone.mock.calls.length > 0 || keeper.report !== null);
  expect(runs.get(UUID)).toEqual(up);
});

test("stops an instance that is not in the registry", async () => {
  runs.set(UUID, { state: "up", run: 99, memory: 128, vcpus: 1 });
  keeper.start();
  await clock.until(() => onGone.mock.calls.length > 0);
  expect(runs.get(UUID)).toBeUndefined();
});

test("does not start an instance that was stopped while the agent was offline", async () => {
  create();
  news = () => log.must({ type: "instance.stop", uuid: UUID, grace_s: 0 });
  keeper.start();
  await clock.until(() => keeper.report?.state === "down" || starts > 0);
  expect(starts).toBe(0);
});

test.each([
  { wanted: "up", isKnown: true },
  { wanted: "down", isKnown: true },
  { wanted: "down", isKnown: false },
])(
  "keeps a disk missing from the stale state only if the current state lists it: %o",
  async ({ wanted, isKnown }) => {
    const local = await mkdtemp(join(tmpdir(), "muster-unit-"));
    onTestFinished(() => rm(local, { recursive: true }));
    const storage = new Storage({ local, shared: null });
    create();
    if (wanted === "down") log.must({ type: "instance.stop", uuid: UUID, grace_s: 0 });
    const disks = [{ uuid: "d-1", name: null, size: 1 }];
    const place = await storage.make({ ...(log.state.instances.get(UUID) as Instance), disks, made: false });
    const file = place.disks[0]?.path ?? "";
    await writeFile(file, "kept", { flag: "r+" });
    if (isKnown) news = () => log.must({ type: "instance.change", uuid: UUID, disks });
    keeper = keeperWith(storage);
    keeper.start();
    await clock.until(() => keeper.report?.state === wanted);
    const begin = await readFile(file, "utf8").then(
      (text) => text.slice(0, 4),
      () => null,
    );
    expect(begin).toBe(isKnown ? "kept" : null);
  },
);
