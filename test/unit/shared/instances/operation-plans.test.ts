import { expect, test } from "vitest";

import { allocate } from "#shared/instances/host-selection.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { instanceView, instanceViews, isRunning } from "#shared/instances/status-views.ts";
import { evacuateHost, moveInstance } from "#shared/instances/move-plans.ts";
import { SETTLE_TASK, type InstancePlan } from "#shared/instances/job-steps.ts";
import {
  changeInstance,
  createInstance,
  createInstances,
  deleteInstance,
  growDisk,
  reinstallInstance,
  recreateDisks,
  renameInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import type { AllocationRequest } from "#shared/instances/host-evaluation.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";

/** Submits an instance operation as a job and, if `isDone`, reports its host task as successful. */
function run(log: RegistryLog, { steps, locks, log: lines }: InstancePlan, isDone = true): Job {
  const op = { name: "TEST", params: {}, steps, log: lines };
  const { id } = log.must(jobCommand({ ops: [op], locks }, { name: "admin@example.com" })) as { id: number };
  const outcome = { ok: true, result: null } as const;
  const job = log.state.jobs.get(id);
  if (isDone && job?.status === "running")
    log.must({ type: "job.report", id, turn: job.turn, task: 0, outcome });
  return log.state.jobs.get(id) as Job;
}

function instanceOf(log: RegistryLog, n = 1): Instance {
  return log.state.instances.get(`i-${n}`) as Instance;
}

const guest = (n: number, more: Partial<AllocationRequest> = {}): AllocationRequest => ({
  ...makeInstanceSpec(n),
  diskTemplate: "diskless",
  nics: [
    {
      uuid: "n",
      name: null,
      mac: "aa:00:00:00:00:01",
      ip: null,
      mode: null,
      link: null,
      vlan: null,
      network: null,
    },
  ],
  ...more,
});

const names = (found: ReturnType<typeof allocate>) => found.map(({ host }) => host?.name.slice(0, 4) ?? null);

test("creates an instance on the host with the most capacity and logs why", () => {
  const log = withHosts(3);
  const clusterView = clusterViewOf(log, [
    makeHostView({}, { memory: 512 }),
    makeHostView(),
    makeHostView({ systems: [] }),
  ]);
  const job = run(log, createInstance(clusterView, makeInstanceSpec(1)));
  expect(job).toMatchObject({ status: "success", locks: [] });
  expect(instanceOf(log)).toMatchObject({ host: "peer-2", made: true, nics: [{ mac: "aa:00:00:01:ab:cd" }] });
  expect(job.log.map(({ text }) => text)).toEqual([
    "selected tnt2.public.i for web1.example.com (eligible hosts: 2); the host will be 13 % full",
    "tnt3.public.i does not offer image web (process)",
  ]);
});

test("fails with a reason per host when no host is suitable", () => {
  const log = withHosts(4);
  const seen = { promote: true, leads: false, candidate: true, answers: true };
  log.must({ type: "member.assign_role", peer: "peer-2", role: "drained", ...seen });
  const clusterView = clusterViewOf(log, [
    makeHostView({}, { memory: 100 }),
    makeHostView(),
    undefined,
    makeHostView({ systems: [] }),
  ]);
  const { status, ops } = run(log, createInstance(clusterView, makeInstanceSpec(1)));
  expect(status).toBe("error");
  expect(ops[0]?.error).toMatchObject({
    kind: "no_host_fits",
    facts: {
      reasons: [
        "tnt1.public.i does not have enough memory",
        "tnt2.public.i is drained",
        "tnt3.public.i is not responding",
        "tnt4.public.i does not offer image web (process)",
      ],
    },
  });
  expect(log.state.instances.size).toBe(0);
});

test("spreads a batch across hosts without exceeding their capacity", () => {
  const log = withHosts(2);
  const clusterView = clusterViewOf(log, [
    makeHostView({}, { memory: 300 }),
    makeHostView({}, { memory: 400 }),
  ]);
  const desired = [1, 2, 3, 4, 5, 6].map((n) => makeInstanceSpec(n));
  const works = createInstances(clusterView, desired);
  expect(works.map(({ host }) => host?.uid ?? null)).toEqual([2, 1, 2, 1, 2, null]);
  for (const work of works) run(log, work);
  expect(log.state.instances.size).toBe(5);
});

test("allocation spreads across racks and honors the groups' allocation policies", () => {
  const log = withHosts(4);
  for (const n of [1, 2, 3, 4])
    log.must({ type: "member.configure", peer: `peer-${n}`, rack_id: n < 3 ? "a" : "b" });
  const clusterView = clusterViewOf(log, [makeHostView(), makeHostView(), makeHostView(), makeHostView()]);
  expect(names(allocate(clusterView, [guest(1), guest(2), guest(3), guest(4)]))).toEqual([
    "tnt1",
    "tnt3",
    "tnt2",
    "tnt4",
  ]);
  log.must({ type: "group.create", uuid: "g", name: "old", alloc_policy: "last_resort" });
  log.must({ type: "group.assign", uuid: "g", members: ["peer-1", "peer-3"] });
  expect(names(allocate(clusterView, [guest(1), guest(2)]))).toEqual(["tnt2", "tnt4"]);
  log.must({ type: "group.update", uuid: "g", alloc_policy: "unallocable" });
  const without = new Set(["peer-2", "peer-4"]);
  expect(names(allocate(clusterView, [guest(1)], { without }))).toEqual([null]);
  expect(names(allocate(clusterView, [guest(1)], { among: new Set(["peer-3"]) }))).toEqual(["tnt3"]);
});

test("enforces the instance policy unless ignorePolicy is set", () => {
  const log = withHosts(1);
  const clusterView = clusterViewOf(log, [makeHostView()]);
  const small = guest(1, { memory: { min: 64, max: 128 } });
  const [refused] = allocate(clusterView, [small]);
  expect(refused).toMatchObject({
    reasons: ["memory must be at least 128 MiB in group default; 64 MiB was requested"],
  });
  expect(names(allocate(clusterView, [small], { ignorePolicy: true }))).toEqual(["tnt1"]);
});

test.each<[Partial<AllocationRequest>, string[]]>([
  [
    { memory: { min: 127, max: 127 } },
    ["memory must be at least 128 MiB in group default; 127 MiB was requested"],
  ],
  [
    { memory: { min: 128, max: 32_769 } },
    ["memory must be at most 32768 MiB in group default; 32769 MiB was requested"],
  ],
  [{ nics: [] }, ["NIC count must be at least 1 in group default; 0 was requested"]],
  [
    { vcpus: 9, spindles: 13 },
    [
      "vCPU count must be at most 8 in group default; 9 was requested",
      "spindle use must be at most 12 in group default; 13 was requested",
    ],
  ],
])("a policy refusal names each violated limit and the requested value: %j", (more, reasons) => {
  const clusterView = clusterViewOf(withHosts(1), [makeHostView()]);
  expect(allocate(clusterView, [guest(1, more)])).toEqual([{ host: null, reasons }]);
});

test.each([
  { members: ["peer-3", "peer-4"], groups: ["default", "edge"] },
  { members: ["peer-1", "peer-2", "peer-3", "peer-4"], groups: ["edge"] },
])("reports a policy violation once per host group: $groups", ({ members, groups }) => {
  const log = withHosts(4);
  log.must({ type: "group.create", uuid: "g", name: "edge", alloc_policy: "preferred" });
  log.must({ type: "group.assign", uuid: "g", members });
  const clusterView = clusterViewOf(log, [makeHostView(), makeHostView(), makeHostView(), makeHostView()]);
  const reasons = groups.map((group) => `vCPU count must be at most 8 in group ${group}; 9 was requested`);
  expect(allocate(clusterView, [guest(1, { vcpus: 9 })])).toEqual([{ host: null, reasons }]);
});

test("evacuation moves each instance after its former host releases it", () => {
  const log = withHosts(3);
  const clusterView = clusterViewOf(log, [makeHostView(), makeHostView(), makeHostView()]);
  const among = new Set(["peer-1"]);
  for (const n of [1, 2]) run(log, createInstance(clusterView, makeInstanceSpec(n), { among }));
  const moves = runToCompletion(evacuateHost(clusterView, "peer-1"));
  expect(moves.map(({ work }) => work.host?.uid)).toEqual([2, 3]);
  const [first] = moves;
  const job = run(log, (first as (typeof moves)[number]).work, false);
  expect(job.status).toBe("running");
  log.must({ type: "instance.released", uuid: "i-1", term: instanceOf(log).term });
  log.must({ type: "job.advance" });
  const next = log.state.jobs.get(job.id) as Job;
  log.must({ type: "job.report", id: job.id, turn: next.turn, task: 0, outcome: { ok: true, result: null } });
  expect(log.state.jobs.get(job.id)?.status).toBe("success");
  expect(instanceOf(log).host).toBe("peer-2");
});

test("on an unreachable host, start and delete fail but stop and forced delete succeed", () => {
  const log = withHosts(2);
  run(log, createInstance(clusterViewOf(log, [makeHostView()]), makeInstanceSpec(1)));
  const clusterView = clusterViewOf(log, [{ ...makeHostView(), liveness: "dead" }, makeHostView()]);
  expect(run(log, startInstance(clusterView, instanceOf(log))).ops[0]?.error?.kind).toBe("peer_unreachable");
  expect(run(log, stopInstance(clusterView, instanceOf(log))).status).toBe("success");
  expect(instanceOf(log).wanted).toBe("down");
  expect(run(log, deleteInstance(clusterView, instanceOf(log))).status).toBe("error");
  expect(run(log, deleteInstance(clusterView, instanceOf(log), { force: true })).status).toBe("success");
  expect(log.state.instances.size).toBe(0);
});

test("derives the status from the desired state and host reports", () => {
  const log = withHosts(2);
  run(log, createInstance(clusterViewOf(log, [makeHostView()]), makeInstanceSpec(1)));
  const reporting = (state: InstanceReport["state"]) =>
    makeHostView({ instances: [{ uuid: "i-1", state, memory: 128, vcpus: 1, why: "" }] });
  const status = (...hosts: Parameters<typeof clusterViewOf>[1]) =>
    instanceView(clusterViewOf(log, hosts) satisfies ClusterView, instanceOf(log)).status;
  expect(status(reporting("up"))).toBe("running");
  expect(status(reporting("ended"))).toBe("USER_down");
  expect(status(reporting("failed"))).toBe("ERROR_down");
  expect(status(reporting("up"), reporting("up"))).toBe("ERROR_wrongnode");
  expect(status({ ...reporting("up"), liveness: "dead" })).toBe("ERROR_nodedown");
  log.must({ type: "instance.stop", uuid: "i-1" });
  expect(status(reporting("up"))).toBe("ERROR_up");
  expect(status(reporting("stopping"))).toBe("running");
  expect(status(reporting("down"))).toBe("ADMIN_down");
  log.must({ type: "instance.stop", uuid: "i-1", offline: true });
  expect(status(reporting("down"))).toBe("ADMIN_offline");
});

test("each operation runs on the instance's host", () => {
  const log = withHosts(2);
  const clusterView = clusterViewOf(log, [makeHostView(), makeHostView()]);
  const disks = [{ uuid: "d-1", name: null, size: 1024 }];
  run(
    log,
    createInstance(clusterView, makeInstanceSpec(1, { disk_template: "file", disks, wanted: "down" })),
  );
  const orders = [
    () => reinstallInstance(clusterView, instanceOf(log), { system: "web" }),
    () => startInstance(clusterView, instanceOf(log)),
    () => restartInstance(clusterView, instanceOf(log), 0),
    () => changeInstance(clusterView, instanceOf(log), { vcpus: 2 }),
    () => growDisk(clusterView, instanceOf(log), 0, 2048),
    () => stopInstance(clusterView, instanceOf(log)),
  ];
  for (const order of orders) {
    const { steps } = order();
    expect(steps[1]).toMatchObject({
      do: "hosts",
      work: SETTLE_TASK,
      tasks: [{ peer: "peer-1", params: { uuid: "i-1" } }],
    });
    expect(run(log, order()).status).toBe("success");
  }
  expect(run(log, renameInstance(clusterView, instanceOf(log), "mail")).status).toBe("success");
  expect(instanceOf(log)).toMatchObject({
    name: "mail",
    vcpus: 2,
    wanted: "down",
    disks: [{ size: 2048 }],
    made: true,
  });
  expect(run(log, growDisk(clusterView, instanceOf(log), 1, 2048)).ops[0]?.error?.kind).toBe("not_found");
  expect(moveInstance(clusterView, instanceOf(log)).host?.peer).toBe("peer-2");
  const silent = clusterViewOf(log, [{ ...makeHostView(), liveness: "dead" }, makeHostView()]);
  expect(run(log, moveInstance(silent, instanceOf(log))).ops[0]?.error?.kind).toBe("change_refused");
  expect(instanceViews(clusterView).map(isRunning)).toEqual([null]);
});

test("recreates a lost host's disks on another host on request", () => {
  const log = withHosts(3);
  const disks = [{ uuid: "d", name: null, size: 1024 }];
  const spec = makeInstanceSpec(1, { disk_template: "file", disks, wanted: "down" });
  run(log, createInstance(clusterViewOf(log, [makeHostView(), undefined, undefined]), spec));
  expect(instanceOf(log)).toMatchObject({ host: "peer-1", made: true });
  const among = new Set(["peer-2"]);
  const all = clusterViewOf(log, [makeHostView(), makeHostView(), makeHostView()]);
  expect(run(log, recreateDisks(all, instanceOf(log), { among })).ops[0]?.error?.kind).toBe("change_refused");

  const clusterView = clusterViewOf(log, [undefined, makeHostView(), makeHostView()]);
  expect(run(log, recreateDisks(clusterView, instanceOf(log))).ops[0]?.error?.kind).toBe("peer_unreachable");
  const { id } = run(log, recreateDisks(clusterView, instanceOf(log), { among }), false);
  expect(instanceOf(log)).toMatchObject({ host: null, former: "peer-1", next: "peer-2", made: false });
  // Act as the leader, which places the instance once the former host's lease has expired.
  log.must({ type: "instance.place", uuid: "i-1", term: instanceOf(log).term, host: "peer-2" });
  log.must({ type: "job.advance" });
  const { turn } = log.state.jobs.get(id) as Job;
  log.must({ type: "job.report", id, turn, task: 0, outcome: { ok: true, result: null } });
  expect(log.state.jobs.get(id)?.status).toBe("success");
  expect(instanceOf(log)).toMatchObject({ host: "peer-2", made: true, source: null });
});

test("disk capacity counts allocated sizes, not actual usage", () => {
  const log = withHosts(1);
  const big = (n: number) =>
    makeInstanceSpec(n, { disk_template: "file", disks: [{ uuid: `d-${n}`, name: null, size: 60_000 }] });
  const clusterView = clusterViewOf(log, [makeHostView({ room: 100_000 })]);
  expect(run(log, createInstance(clusterView, big(1))).status).toBe("success");
  const second = run(log, createInstance(clusterView, big(2)));
  expect(JSON.stringify(second.ops[0]?.error)).toContain("does not have enough disk space");
});
