import { describe, expect, onTestFinished, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import { STARTING_MAX, StartSlots } from "#agent/instances/concurrent-start-limiter.ts";
import { StartTimings } from "#agent/instances/start-timings.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import type { StepDeps } from "#agent/instances/reconcile-steps.ts";
import { HostDelay } from "#agent/lib/host-delay.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { forAllKinds, makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";
import { GRANTED_LEASES } from "#test/support/fakes/granted-leases.ts";

const SELF = "12D3KooWLocal";
const GRACE_S = 3600;

test("a slow start reports the duration of each phase", () => {
  let nowMs = 500;
  const times = new StartTimings({ monotonicMs: () => nowMs });
  nowMs += 700;
  times.endPhase("disks");
  nowMs += 100;
  times.endPhase("lease");
  expect(times.slowStartMessage).toBeNull();
  nowMs += 1250;
  times.endPhase("program");
  expect(times.phasesMs).toEqual({ disks: 700, lease: 100, program: 1250 });
  expect(times.slowStartMessage).toBe(
    "instance startup took 2.05 s: disks 0.70 s, lease 0.10 s, program 1.25 s",
  );
});

interface Setup {
  readonly leases?: Partial<StepDeps["leases"]>;
  readonly storage?: Partial<StepDeps["storage"]>;
  readonly fields?: Parameters<typeof makeInstanceSpec>[1];
  readonly owner?: Instance["owner"];
  readonly runs?: FakeRuns;
  readonly startSlots?: StartSlots;
}

/** Starts the reconciler of a new instance on a one-host registry. */
async function startReconciler({
  leases = {},
  storage = {},
  fields = {},
  owner,
  runs = new Map(),
  startSlots = new StartSlots(),
}: Setup = {}) {
  const registry = new LocalRegistry();
  const submit = async (command: Command): Promise<void> => {
    expect((await registry.submit(command, { by: "agent" })).result).toMatchObject({ ok: true });
  };
  await submit(makeCluster(makeMember(1, { peer: SELF })));
  const { uuid, ...spec } = makeInstanceSpec(1, { kind: "fake", ...fields });
  await submit({ type: "instance.create", uuid, ...spec, nics: [], host: SELF });
  if (owner) Object.assign(registry.state.instances.get(uuid) ?? {}, { owner });
  const driver = new FakeDriver(runs);
  const log = new RecordingLog();
  const reports: InstanceReconciler["report"][] = [];
  const reconciler: InstanceReconciler = new InstanceReconciler(
    {
      registry,
      clock: new SystemClock(),
      log,
      self: SELF,
      drivers: forAllKinds(driver),
      leases: { ...GRANTED_LEASES, ...leases },
      ...DISKLESS_STUBS,
      storage: { ...DISKLESS_STUBS.storage, ...storage },
      startSlots,
      onChange: () => void reports.push(reconciler.report),
      onGone: () => undefined,
    },
    uuid,
  );
  onTestFinished(() => reconciler[Symbol.asyncDispose]());
  reconciler.start();
  return {
    reconciler,
    registry,
    driver,
    log,
    reports,
    uuid,
    submit,
    isMade: () => registry.state.instances.get(uuid)?.made,
    settled: () => reconciler.settled(new AbortController().signal),
  };
}

test("an instance is reported while it waits for other instances to start", async () => {
  const startSlots = new StartSlots();
  using others = new DisposableStack();
  for (let i = 0; i < STARTING_MAX; i += 1)
    others.use(await startSlots.acquire(new AbortController().signal));
  const { reconciler, settled } = await startReconciler({ startSlots });
  await expect.poll(() => reconciler.report?.state).toBe("starting");
  others.dispose();
  expect(await settled()).toBe("up");
});

test("a start ends only when the container's files are in its new volume, and then records that", async () => {
  const { registry, driver, uuid, submit, settled } = await startReconciler();
  const unfilled = () => registry.state.instances.get(uuid)?.unfilled?.paths;
  const hasFilledVolumes = vi.fn(async () => true);
  Object.assign(driver, { hasFilledVolumes });
  await settled();
  // The process that runs has started without the volume.
  await submit({ type: "instance.change", uuid, unfilled: ["/data"] });
  expect([await settled(), unfilled()]).toEqual(["up", ["/data"]]);
  hasFilledVolumes.mockResolvedValue(false);
  await submit({ type: "instance.restart", uuid });
  const atEnd = settled().then(unfilled);
  await expect.poll(() => hasFilledVolumes.mock.calls.length).toBeGreaterThan(1);
  expect(unfilled()).toEqual(["/data"]);
  hasFilledVolumes.mockResolvedValue(true);
  expect(await atEnd).toBeUndefined();
});

test("a start fails if the container ends before its files are in its new volume", async () => {
  const runs: FakeRuns = new Map();
  const { driver, uuid, submit, settled } = await startReconciler({ runs });
  const hasFilledVolumes = async () => {
    runs.set(uuid, { state: "ended", run: Infinity, well: false, why: "no space left" });
    return false;
  };
  Object.assign(driver, { hasFilledVolumes });
  await settled();
  await submit({ type: "instance.change", uuid, unfilled: ["/data"] });
  await submit({ type: "instance.restart", uuid });
  await expect(settled()).rejects.toThrow("no space left");
});

describe("a delay of the host is no failure", () => {
  test.each([
    [new AppError("quorum_lost", { leader: null, missing: [] }), "starting"],
    [new HostDelay("waiting for the load balancer"), "starting"],
    [new Error("the fence is broken"), "failed"],
  ])("an instance whose start ends with %s is %s", async (cause, state) => {
    const { reconciler } = await startReconciler({ leases: { acquire: () => Promise.reject(cause) } });
    await expect.poll(() => reconciler.report?.why).toBe(cause.message);
    expect(reconciler.report?.state).toBe(state);
  });

  test("a job waits for the instance", async () => {
    const acquire = vi.fn(GRANTED_LEASES.acquire).mockRejectedValueOnce(new HostDelay("not yet"));
    const { settled } = await startReconciler({ leases: { acquire } });
    expect(await settled()).toBe("up");
  });

  test("a running instance stays up", async () => {
    const { reconciler, driver, settled } = await startReconciler();
    await settled();
    vi.spyOn(driver, "inspect").mockRejectedValue(new HostDelay("the root helper is not responding"));
    reconciler.wake();
    await expect.poll(() => reconciler.report?.why).toMatch("root helper");
    expect(reconciler.report?.state).toBe("up");
  });

  test("an instance that has crashed no longer counts as failed while its restart waits", async () => {
    const startSlots = new StartSlots();
    const { reconciler, driver, reports, settled } = await startReconciler({ startSlots });
    await settled();
    using others = new DisposableStack();
    for (let i = 0; i < STARTING_MAX; i += 1)
      others.use(await startSlots.acquire(new AbortController().signal));
    vi.spyOn(driver, "inspect").mockResolvedValue({
      state: "ended",
      run: Infinity,
      well: false,
      why: "killed",
    });
    reconciler.wake();
    await vi.waitFor(
      () => expect(reports.slice(-2).map((one) => one?.state)).toEqual(["failed", "starting"]),
      10_000,
    );
  });
});

test("a rehearsal does not start an instance, until it is started by name", async () => {
  const { registry, uuid, submit, settled } = await startReconciler({ fields: { wanted: "down" } });
  const rehearse = (started: string[]) =>
    Object.assign(registry.state, {
      cluster: { ...registry.state.cluster, incarnation: 2, rehearsal: { started } },
    });
  rehearse([]);
  await submit({ type: "instance.start", uuid });
  expect(await settled()).toBe("down");
  rehearse([uuid]);
  expect(await settled()).toBe("up");
});

test("a stop right after a restart shuts the instance down without waiting out the grace period", async () => {
  const { uuid, submit, settled } = await startReconciler();
  expect(await settled()).toBe("up");
  await submit({ type: "instance.restart", uuid, grace_s: GRACE_S });
  expect(await settled()).toBe("up");
  await submit({ type: "instance.stop", uuid, grace_s: GRACE_S });
  expect(await settled()).toBe("down");
});

test.each([
  [1, ["killed an instance that did not stop in time"]],
  [0, []],
])("an instance that ignores a stop with a grace period of %i s logs %j", async (grace_s, warnings) => {
  const { uuid, driver, log, submit, settled } = await startReconciler();
  await settled();
  const end = driver.requestStop.bind(driver);
  Object.assign(driver, { requestStop: async () => undefined, kill: end });
  await submit({ type: "instance.stop", uuid, grace_s });
  expect(await settled()).toBe("down");
  expect(log.lines.filter(({ level }) => level === "warn").map(({ text }) => text)).toEqual(warnings);
});

test.each([
  [true, ["killed an instance that did not stop in time"]],
  [false, []],
])(
  "an instance that ends while it stops, with an expired lease: %s, logs %j",
  async (isExpired, warnings) => {
    const { uuid, log, submit, settled } = await startReconciler({ leases: { hasExpired: () => isExpired } });
    await settled();
    await submit({ type: "instance.stop", uuid, grace_s: GRACE_S });
    expect(await settled()).toBe("down");
    expect(log.lines.filter(({ level }) => level === "warn").map(({ text }) => text)).toEqual(warnings);
  },
);

test("a running instance is reported as up while its agent cannot take over its lease", async () => {
  let hasQuorum = true;
  const { reconciler, settled } = await startReconciler({
    leases: {
      has: () => hasQuorum,
      acquire: () => (hasQuorum ? Promise.resolve(Infinity) : Promise.reject(new Error("no quorum"))),
    },
  });
  expect(await settled()).toBe("up");
  hasQuorum = false;
  await expect(settled()).rejects.toThrow("no quorum");
  expect(reconciler.report).toMatchObject({ state: "up", why: "no quorum" });
});

test("an instance stays reported as held until it runs again, even if the hold ends during an iteration", async () => {
  const { reconciler, driver, reports, settled } = await startReconciler();
  await settled();
  const hold = await reconciler.hold(new AbortController().signal);
  vi.spyOn(driver, "inspect").mockImplementationOnce((uuid) => {
    hold[Symbol.dispose]();
    return driver.inspect(uuid);
  });
  await settled();
  expect(await settled()).toBe("up");
  expect(reports.filter((report) => report?.state === "down")).toMatchObject([{ isHeld: true }]);
});

describe("disks that no job has recorded", () => {
  const fields: Setup["fields"] = { disk_template: "file", disks: [{ uuid: "d-1", name: null, size: 1 }] };

  test("are recorded once they exist, and before the instance starts", async () => {
    const ensure = vi.fn<StepDeps["storage"]["ensure"]>().mockRejectedValue(new Error("the download failed"));
    const { driver, isMade, settled } = await startReconciler({ fields, storage: { ensure } });
    await expect(settled()).rejects.toThrow("the download failed");
    expect(isMade()).toBe(false);
    vi.spyOn(driver, "start").mockImplementation(() => Promise.reject(new Error(`recorded: ${isMade()}`)));
    ensure.mockImplementation(DISKLESS_STUBS.storage.ensure);
    await expect(settled()).rejects.toThrow("recorded: true");
  });

  test.each([
    { state: "up", run: 99, memory: 128, vcpus: 1 },
    { state: "ended", run: 99, well: true, why: "exited" },
  ] as const)("are recorded for an instance that an earlier agent left $state", async (status) => {
    const { isMade, settled } = await startReconciler({ fields, runs: new Map([["i-1", status]]) });
    expect([await settled(), isMade()]).toEqual([status.state, true]);
  });

  test("are recorded for a stopped instance, unless a rebuild has given them up", async () => {
    const { isMade, settled, submit, uuid } = await startReconciler({
      fields: { ...fields, wanted: "down" },
    });
    expect([await settled(), isMade()]).toEqual(["down", true]);
    await submit({ type: "instance.reinstall", uuid });
    expect([await settled(), isMade()]).toEqual(["down", false]);
  });
});

test.each([
  ["a native scaling group restarts after a clean exit", { desiredState: {} }, { code: 0 }, "up"],
  [
    "a native scaling group stays down if muster has stopped it on purpose",
    { desiredState: {} },
    {},
    "ended",
  ],
  ["a cluster from the Senlin API stays down after a clean exit", {}, { code: 0 }, "ended"],
  [
    "a group with `on-failure` stays down after a clean exit",
    { desiredState: { restart: "on-failure" } },
    { code: 0 },
    "ended",
  ],
])("an instance of %s", async (_name, cluster, exit, state) => {
  const runs: FakeRuns = new Map();
  const { registry, reconciler, settled, uuid } = await startReconciler({
    runs,
    owner: { kind: "node", id: "n" },
  });
  registry.state.groupNodes.set("n", { instance: uuid, cluster: "c" } as never);
  registry.state.scalingGroups.set("c", { ...cluster, desired: 1 } as never);
  expect(await settled()).toBe("up");
  runs.set(uuid, { state: "ended", run: 99, well: true, why: "exited", ...exit });
  await settled();
  await vi.waitFor(() => expect(reconciler.report).toMatchObject({ state, end: { why: "exited" } }));
});

describe("a one-off instance", () => {
  const owner = { kind: "run", of: { kind: "task", id: "t", name: "mail" } } as const;

  test("is not restarted after a failure", async () => {
    const runs: FakeRuns = new Map();
    const { uuid, settled, reconciler } = await startReconciler({ owner, runs });
    expect(await settled()).toBe("up");
    runs.set(uuid, { state: "ended", run: 0, well: false, why: "exited with code 3", code: 3 });
    expect([await settled(), await settled(), reconciler.report?.end?.code]).toEqual(["ended", "ended", 3]);
  });

  test("is not started again if its host has lost the record of its run", async () => {
    const runs: FakeRuns = new Map();
    const { settled, reconciler } = await startReconciler({ owner, runs });
    expect(await settled()).toBe("up");
    runs.clear();
    expect([await settled(), runs.size]).toEqual(["ended", 0]);
    expect(reconciler.report?.end?.why).toMatch("no record");
  });
});
