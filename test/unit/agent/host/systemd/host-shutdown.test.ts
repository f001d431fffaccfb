import { beforeEach, describe, expect, test } from "vitest";

import { HostShutdown } from "#agent/host/systemd/host-shutdown.ts";
import { OpenRequests } from "#agent/instances/balancers/open-requests.ts";
import { Withdrawals } from "#agent/instances/balancers/withdrawals.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import type { RegistryStatus } from "#agent/ports/registry.ts";
import { balancerSpecFor, type Backend } from "#shared/scaling-groups/balancer-backends.ts";
import {
  SHUTDOWN_HANDOVER_MS_MAX,
  SHUTDOWN_SILENCE_MS_MAX,
  SHUTDOWN_SWITCH_MS_MAX,
} from "#shared/lib/limits.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { addRun } from "#shared/registry/reducers/run.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";
import { addUser, addVolume } from "#test/support/instances/volume-records.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

// Host 2 shuts down. It leads, and runs the instance on port 15001. Host 1 runs the other, and the load balancer.

const [OTHER, SELF] = ["peer-1", "peer-2"];
const DRAIN_MS = 60_000;

let clock: FakeClock;
let log: RecordingLog;
let membership: FakeMembership;
let registryLog: RegistryLog;
let state: RegistryState;
let status: Pick<RegistryStatus, "role" | "quorum" | "ageMs">;
let handover: PromiseWithResolvers<void>;
let stopped: PromiseWithResolvers<void>;
let events: string[];
/** The backends that have requests in progress, or null if host 1 does not respond. */
let inProgress: readonly Backend[] | null;

const routed = () =>
  balancerSpecFor({ registry: state, membership }, OTHER, state.scalingGroups.get("farm"))?.backends ?? [];
const routedPorts = () => routed().map(({ port }) => port);
const reportOf = (peer: string, more: object) =>
  ({ ...membership.view(peer).report, peer, ...more }) as HostReport;

function place(index: number, host: string): void {
  const uuid = nodesOfCluster(state, "farm")[index]?.instance ?? "";
  state.instances.set(uuid, { ...(state.instances.get(uuid) as Instance), host });
}

async function pass(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 100) await clock.advance(100);
}

beforeEach(() => {
  stopped = Promise.withResolvers();
  [clock, log, membership] = [new FakeClock(), new RecordingLog(), new FakeMembership(SELF)];
  registryLog = withScalingGroup("senlin.policy.loadbalance-1.0");
  ({ state } = registryLog);
  status = { role: "leader", quorum: true, ageMs: 0 };
  [handover, events, inProgress] = [Promise.withResolvers(), [], []];
  place(1, OTHER);
  membership.receive(reportOf(OTHER, { ...makeHostView({ balancer: "0.0.0.0" }).report }));
});

function openWithdrawals(): Withdrawals {
  const request = async () => {
    if (inProgress === null) throw new Error("no response");
    return { index: state.index, backends: [...routed(), ...inProgress].map((one) => ({ ...one })) };
  };
  const deps = { registry: { state }, membership, clock, log };
  const transport = { self: SELF, request, onRequest: () => undefined };
  const withdrawals = new Withdrawals({ ...deps, openRequests: new OpenRequests({ ...deps, transport }) });
  const instances = [...state.instances.values()]
    .filter(({ host }) => host === SELF)
    .map(({ uuid }) => ({ uuid, state: "up" as const, memory: 0, vcpus: 1, why: "" }));
  const own = makeHostView({ instances }).report?.instances;
  withdrawals.onChange(() =>
    membership.publish(reportOf(SELF, { instances: own && withdrawals.withdrawFrom(own) })),
  );
  return withdrawals;
}

function beginShutdown(): void {
  const registry = {
    state,
    status: () => ({ ...status, config: { voters: [OTHER, SELF] } }) as unknown as RegistryStatus,
    submit: async (command: Command) => {
      events.push(command.type === "volume.move" ? `move to ${command.to}` : command.type);
      return registryLog.apply(command) as never;
    },
    transferLeadership: async () => {
      // The first attempt times out.
      if (events.push("transfer") > 1) status = { ...status, role: "follower" };
    },
  };
  const shutdown = new HostShutdown({
    stopInstance: (uuid) => {
      events.push(`stop ${uuid}`);
      return stopped.promise;
    },
    registry,
    membership,
    clock,
    log,
    self: SELF,
    handOverPrimaries: () => (events.push("primaries"), handover.promise),
    withdrawals: openWithdrawals(),
  });
  void shutdown.prepare({ isReboot: true }).then(() => events.push("ready"));
}

test("moves the leadership, then the primaries, and waits for those and for the last request", async () => {
  inProgress = routed();
  beginShutdown();
  expect(routedPorts()).toEqual([15_002]);
  await pass(30_000);
  handover.resolve();
  await pass(20_000);
  expect(events).toEqual(["transfer", "transfer", "primaries"]);
  inProgress = [];
  await pass(1000);
  expect([events.at(-1), log.lines.filter(({ level }) => level === "warn")]).toEqual(["ready", []]);
});

test("without a shutdown, a volume's user is stopped after its last request, and withdrawn only until then", async () => {
  const { uuid } = state.instances.values().find(({ host }) => host === SELF) as Instance;
  inProgress = routed();
  const stop = async () => events.push("stop");
  void openWithdrawals().afterRequests(uuid, new AbortController().signal, stop);
  await pass(10_000);
  expect([routedPorts(), events]).toEqual([[15_002], []]);
  inProgress = [];
  await pass(1000);
  expect([routedPorts(), events]).toEqual([[15_001, 15_002], ["stop"]]);
});

test("stops an instance that has a stop timeout after its last request, and waits for it", async () => {
  const own = state.instances.values().find(({ host }) => host === SELF) as Instance;
  state.instances.set(own.uuid, { ...own, stop_timeout_s: 600 });
  inProgress = routed();
  handover.resolve();
  beginShutdown();
  await pass(10_000);
  expect(events.at(-1)).toBe("primaries");
  inProgress = [];
  await pass(500_000);
  expect(events.at(-1)).toBe(`stop ${own.uuid}`);
  stopped.resolve();
  await pass(100);
  expect(events.at(-1)).toBe("ready");
});

test("a group's last instances serve until the primaries have moved", async () => {
  place(1, SELF);
  beginShutdown();
  await pass(10_000);
  expect([routedPorts(), events.at(-1)]).toEqual([[15_001, 15_002], "primaries"]);
  handover.resolve();
  await pass(1000);
  expect([routedPorts(), events.at(-1)]).toEqual([[], "ready"]);
});

test.each([
  ["a request that does not end", DRAIN_MS, () => ((inProgress = routed()), handover.resolve())],
  ["a handover that does not end", SHUTDOWN_HANDOVER_MS_MAX, () => undefined],
])("gives up %s at its limit", async (_name, limitMs, arrange) => {
  arrange();
  beginShutdown();
  await pass(limitMs - 1000);
  expect(events).not.toContain("ready");
  await pass(2000);
  expect([events.at(-1), log.lines.filter(({ level }) => level === "warn").length]).toEqual(["ready", 1]);
});

test("bears a short loss of the quorum and of the other host, but not a lasting one", async () => {
  const loseContactFor = (ms: number): void => {
    status = { role: "follower", quorum: false, ageMs: ms };
    membership.views.set(OTHER, { ...membership.view(OTHER), liveness: "suspect", lastSeenMsAgo: ms });
  };
  inProgress = null;
  loseContactFor(SHUTDOWN_SILENCE_MS_MAX - 1);
  beginShutdown();
  await pass(1000);
  expect(events).toEqual(["primaries"]);
  loseContactFor(SHUTDOWN_SILENCE_MS_MAX);
  await pass(1000);
  expect(events).toEqual(["primaries", "ready"]);
});

test("neither hands over to a host that shuts down too, nor waits for it once it is silent", async () => {
  membership.receive(reportOf(OTHER, { shutdown: { isReboot: true } }));
  inProgress = null;
  handover.resolve();
  beginShutdown();
  await pass(1000);
  expect(events).toEqual(["primaries"]);
  membership.setLiveness(OTHER, "suspect");
  await pass(1000);
  expect(events).toEqual(["primaries", "ready"]);
});

describe("with a volume", () => {
  const id = "v-data";
  const switchOver = () =>
    registryLog.must({ type: "volume.switch", id, term: state.volumes.get(id)?.term ?? 0, to: OTHER });
  const shutDownOther = () => membership.receive(reportOf(OTHER, { shutdown: { isReboot: false } }));

  beforeEach(() => {
    addVolume(registryLog, "data", { host: SELF, replica: [OTHER, "mirrored"] });
    addUser(registryLog, 1, ["data"]);
    status = { ...status, role: "follower" };
    handover.resolve();
  });

  test("switches it over before the other instances stop, however long its users take", async () => {
    const own = state.instances.values().find(({ host, mounts }) => host === SELF && !mounts) as Instance;
    state.instances.set(own.uuid, { ...own, stop_timeout_s: 600 });
    beginShutdown();
    await pass(SHUTDOWN_SWITCH_MS_MAX + 10_000);
    expect(events).toEqual(["primaries", `move to ${OTHER}`, "stop i-1"]);
    stopped.resolve();
    switchOver();
    await pass(1000);
    expect(events.slice(3)).toEqual([`stop ${own.uuid}`, "ready"]);
  });

  test("ends a run, which the handover would wait for", async () => {
    const user = state.instances.get("i-1") as Instance;
    const owner = { kind: "task", id: "t", name: "report" } as const;
    state.instances.set("i-1", { ...user, owner: { kind: "run", of: owner }, oneOffStarted: true });
    const instance = { uuid: "i-1", host: SELF, image: "web" };
    addRun(state, { owner, by: null, dueAt: state.at, status: "running", instance });
    beginShutdown();
    await pass(1000);
    expect(state.instances.get("i-1")?.deleting).toBe(true);
    expect([...state.runs.values()]).toMatchObject([
      { status: "failed", reason: expect.stringContaining("shut down") as string },
    ]);
  });

  test.each([
    ["that does not end", SHUTDOWN_SWITCH_MS_MAX + 1000, () => undefined],
    ["to a host that begins to shut down", 1000, shutDownOther],
  ])("cancels a switchover %s", async (_name, waitMs, disturb) => {
    stopped.resolve();
    beginShutdown();
    await pass(1000);
    disturb();
    await pass(waitMs);
    expect(events).toEqual(["primaries", `move to ${OTHER}`, "stop i-1", "move to null", "ready"]);
    expect(state.volumes.get(id)).toMatchObject({ host: SELF, next: null });
  });

  test.each<[string, () => unknown]>([
    ["its replica's host shuts down too", shutDownOther],
    [
      "the quorum is gone",
      () => (status = { role: "follower", quorum: false, ageMs: SHUTDOWN_SILENCE_MS_MAX }),
    ],
    [
      "its replica is behind",
      () => {
        const epoch = state.volumes.get(id)?.replica?.epoch ?? 0;
        registryLog.must({ type: "volume.behind", id, host: SELF, epoch });
      },
    ],
  ])("leaves it alone if %s", async (_name, arrange) => {
    arrange();
    beginShutdown();
    await pass(1000);
    expect(events).toEqual(["primaries", "ready"]);
  });
});
