import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { Planner } from "#agent/controllers/job-planner.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { InstanceManager } from "#agent/instances/instance-manager.ts";
import { readPidFile } from "#agent/host/supervision/pid-file.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { clusterSubject, orderJobSpec, type ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import { commands } from "#shared/scaling-groups/plans/action-steps.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

// Tests scaling groups of real processes with the real registry, controllers and instance runtime.

const SELF = "12D3KooWLocal";
const LONG = { timeout: 40_000, interval: 50 };

let root: string;
let registry: LocalRegistry;
let instances: InstanceManager;
let membership: FakeMembership;
let runControllers: () => void;
const clock = new SystemClock();
const log = new RecordingLog();

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-groups-"));
  registry = new LocalRegistry();
  membership = new FakeMembership(SELF);
  const transport = {
    self: SELF,
    request: () => Promise.reject(new Error("alone")),
    streams: new FakeStreams(),
    onRequest: () => undefined,
  };
  // The server exits with 0, which prevents a restart, once a file named after its instance exists.
  const server = `while [ ! -e ${root}/$INSTANCE_NAME ]; do sleep 0.1; done`;
  const images = [{ name: "server", kind: "process", command: ["sh", "-c", server], user: null } as const];
  const options = {
    dataDir: root,
    imageSettings: images,
    directory: join(root, "disks"),
    exports: join(root, "exports"),
    backups: { place: join(root, "backups"), keepMs: 1 },
    shared: null,
    secretPath: null,
  };
  const leaseManager = new LeaseManager({ registry, uptimeMs });
  instances = await InstanceManager.open(
    { registry, membership, leaseManager, clock, log, transport, cipher: TEST_CIPHER },
    options,
  );
  await submit(makeCluster(makeMember(1, { peer: SELF, software_version: SOFTWARE_VERSION })));
  await instances.start();
  const publishReport = (): void => {
    const { report } = makeHostView(instances.reports());
    if (report !== null)
      membership.receive({ peer: SELF, name: "host-1", apiUrls: [], meshAddrs: [], ...report });
  };
  publishReport();
  instances.onChange(publishReport);
  const deps = { registry, membership, clock, log };
  const [jobs, clusters, planner] = [
    new JobController(deps),
    new ScalingGroupController(deps),
    new Planner(deps),
  ];
  runControllers = () => {
    const view = { state: registry.state, nowMs: clock.monotonicMs(), alive: new Set([SELF]) };
    jobs.run(view);
    clusters.run({ ...view, runAgain: () => undefined });
    planner.run({ ...view, runAgain: () => undefined });
  };
  const profile = { type: "muster.instance", version: "1.0", properties: { system: "server", memory: 16 } };
  const own = { id: "p", name: "p", kind: "muster.instance-1.0", by: "a" };
  await submit({ type: "profile.create", ...own, spec: profile, metadata: {} });
});

afterEach(async () => {
  for (const { uuid } of registry.state.instances.values()) await submit({ type: "instance.delete", uuid });
  await vi.waitFor(async () => expect(await readPidFile(join(root, "instances", "fence"))).toBeNull(), LONG);
  await instances[Symbol.asyncDispose]();
  await rm(root, { recursive: true });
});

async function submit(command: Command): Promise<void> {
  const { result } = await registry.submit(command, { by: "agent" });
  if (!result.ok) throw new Error(`${command.type}: ${JSON.stringify(result.refusal)}`);
}

/** Submits a scaling group action and runs the controllers until its job succeeds. */
async function runAction(order: ActionOrder, ...before: Command[]): Promise<void> {
  const desired = { action: crypto.randomUUID(), cause: "RPC Request", inputs: {} } as const;
  const subject = clusterSubject({ id: "farm", name: "farm", timeoutS: 60 });
  const first = before.length === 0 ? [] : [commands(...before)];
  await submit(jobCommand(orderJobSpec(desired, subject, order, first), { name: "admin@example.com" }));
  const id = registry.state.nextJobId - 1;
  await vi.waitFor(() => {
    runControllers();
    expect(registry.state.jobs.get(id)).toMatchObject({ status: "success" });
  }, LONG);
}

const farm = (): ScalingGroup => registry.state.scalingGroups.get("farm") as ScalingGroup;
const pidOf = async (instance: string) => (await readPidFile(join(root, "instances", instance)))?.pid ?? 0;
const pids = async () =>
  Promise.all(nodesOfCluster(registry.state, "farm").map(({ instance }) => pidOf(instance)));
const isRunning = (pid: number): boolean => {
  try {
    return pid > 0 && process.kill(pid, 0);
  } catch {
    return false;
  }
};

test("a cluster of processes is created, restarted, scaled, healed and deleted", async () => {
  const sizes = { min_size: 1, max_size: 5, desired_capacity: 2, timeout_s: 60 };
  const own = { id: "farm", name: "farm", profile: "p", metadata: {}, config: {}, by: "a" };
  await runAction({ what: "fill" }, { type: "elasticcluster.create", ...own, ...sizes });
  const first = await pids();
  expect([first.length, first.every(isRunning), farm().status]).toEqual([2, true, "active"]);

  const nodes = nodesOfCluster(registry.state, "farm").map(({ id }) => id);
  await runAction({ what: "operate", operation: "reboot", nodes });
  const second = await pids();
  expect([second.every(isRunning), first.some(isRunning)]).toEqual([true, false]);

  await runAction({ what: "scale", event: "CLUSTER_SCALE_OUT", count: 1 });
  const properties = {
    detection: { node_update_timeout: 1, detection_modes: [{ type: "NODE_STATUS_POLLING" }] },
    recovery: { actions: [{ name: "RECREATE" }] },
  };
  const spec = { type: "senlin.policy.health", version: "1.1", properties };
  await submit({
    type: "policy.create",
    id: "h",
    name: "h",
    kind: "senlin.policy.health-1.1",
    spec,
    by: "a",
  });
  await submit({ type: "elasticcluster.attach", id: "farm", binding: "b", policy: "h", enabled: true });
  const [victim] = nodesOfCluster(registry.state, "farm");
  await writeFile(join(root, registry.state.instances.get(victim?.instance ?? "")?.name ?? ""), "");
  await vi.waitFor(() => {
    runControllers();
    expect(farm().status).toBe("warning");
  }, LONG);
  // Skip the grace period that follows a node change; registry time does not advance in this test.
  vi.spyOn(clock, "now").mockReturnValue((registry.state.at + 60_000) as ReturnType<typeof clock.now>);
  await vi.waitFor(async () => {
    runControllers();
    expect([farm().status, (await pids()).every(isRunning)]).toEqual(["active", true]);
  }, LONG);
  // The files of the replaced instance are kept.
  await vi.waitFor(
    async () =>
      expect(await readdir(join(root, "disks", "muster-retired"))).toEqual([
        expect.stringContaining(victim?.instance ?? "-"),
      ]),
    LONG,
  );

  const last = await pids();
  await runAction({ what: "delete", isForced: false });
  expect([last.length, last.some(isRunning), registry.state.groupNodes.size]).toEqual([3, false, 0]);
});
