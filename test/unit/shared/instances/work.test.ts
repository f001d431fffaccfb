import { expect, test } from "vitest";

import { allocate, type Guest } from "#shared/instances/allocation.ts";
import type { Scene } from "#shared/instances/scene.ts";
import { instanceView, instanceViews, isRunning } from "#shared/instances/views.ts";
import { evacuateHost, moveInstance } from "#shared/instances/moves.ts";
import { SETTLE, type InstanceWork } from "#shared/instances/steps.ts";
import {
  changeInstance,
  createInstance,
  createInstances,
  deleteInstance,
  growDisk,
  reinstallInstance,
  remakeDisks,
  renameInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/work.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import type { InstanceReport } from "#shared/model/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { offers, sceneOf, wantInstance, withHosts } from "#test/support/instances.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

/** Submits an instance operation as a job and, if `isDone`, reports its host task as successful. */
function run(log: RegistryLog, { steps, locks, log: lines }: InstanceWork, isDone = true): Job {
  const op = { name: "TEST", params: {}, steps, log: lines };
  const { id } = log.must(jobCommand({ ops: [op], locks }, { name: "admin@example.com" })) as { id: number };
  const outcome = { ok: true, result: null } as const;
  const job = log.state.jobs.get(id);
  if (isDone && job?.status === "running")
    log.must({ type: "job.report", id, turn: job.turn, task: 0, outcome });
  return log.state.jobs.get(id) as Job;
}

function at(log: RegistryLog, n = 1): Instance {
  return log.state.instances.get(`i-${n}`) as Instance;
}

const guest = (n: number, more: Partial<Guest> = {}): Guest => ({
  ...wantInstance(n),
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
  const scene = sceneOf(log, [offers({}, { memory: 512 }), offers(), offers({ systems: [] })]);
  const job = run(log, createInstance(scene, wantInstance(1)));
  expect(job).toMatchObject({ status: "success", locks: [] });
  expect(at(log)).toMatchObject({ host: "peer-2", made: true, nics: [{ mac: "aa:00:00:01:ab:cd" }] });
  expect(job.log.map(({ text }) => text)).toEqual([
    "tnt2.public.i takes web1.example.com: of 2 hosts that could it has most room, and is 13 % full with it",
    "tnt3.public.i does not offer web (process)",
  ]);
});

test("fails with a reason per host when no host is suitable", () => {
  const log = withHosts(4);
  const seen = { promote: true, leads: false, candidate: true, answers: true };
  log.must({ type: "member.assign_role", peer: "peer-2", role: "drained", ...seen });
  const scene = sceneOf(log, [offers({}, { memory: 100 }), offers(), undefined, offers({ systems: [] })]);
  const { status, ops } = run(log, createInstance(scene, wantInstance(1)));
  expect(status).toBe("error");
  expect(ops[0]?.error).toMatchObject({
    kind: "no_host_fits",
    facts: {
      reasons: [
        "tnt1.public.i has too little memory",
        "tnt2.public.i is drained",
        "tnt3.public.i does not answer",
        "tnt4.public.i does not offer web (process)",
      ],
    },
  });
  expect(log.state.instances.size).toBe(0);
});

test("spreads a batch across hosts without exceeding their capacity", () => {
  const log = withHosts(2);
  const scene = sceneOf(log, [offers({}, { memory: 300 }), offers({}, { memory: 400 })]);
  const wanted = [1, 2, 3, 4, 5, 6].map((n) => wantInstance(n));
  const works = createInstances(scene, wanted);
  expect(works.map(({ host }) => host?.uid ?? null)).toEqual([2, 1, 2, 1, 2, null]);
  for (const work of works) run(log, work);
  expect(log.state.instances.size).toBe(5);
});

test("allocation spreads across racks and honors the groups' allocation policies", () => {
  const log = withHosts(4);
  for (const n of [1, 2, 3, 4])
    log.must({ type: "member.configure", peer: `peer-${n}`, rack_id: n < 3 ? "a" : "b" });
  const scene = sceneOf(log, [offers(), offers(), offers(), offers()]);
  expect(names(allocate(scene, [guest(1), guest(2), guest(3), guest(4)]))).toEqual([
    "tnt1",
    "tnt3",
    "tnt2",
    "tnt4",
  ]);
  log.must({ type: "group.create", uuid: "g", name: "old", alloc_policy: "last_resort" });
  log.must({ type: "group.assign", uuid: "g", members: ["peer-1", "peer-3"] });
  expect(names(allocate(scene, [guest(1), guest(2)]))).toEqual(["tnt2", "tnt4"]);
  log.must({ type: "group.update", uuid: "g", alloc_policy: "unallocable" });
  const without = new Set(["peer-2", "peer-4"]);
  expect(names(allocate(scene, [guest(1)], { without }))).toEqual([null]);
  expect(names(allocate(scene, [guest(1)], { among: new Set(["peer-3"]) }))).toEqual(["tnt3"]);
});

test("enforces the instance policy unless ignorePolicy is set", () => {
  const log = withHosts(1);
  const scene = sceneOf(log, [offers()]);
  const small = guest(1, { memory: { min: 64, max: 128 } });
  const [refused] = allocate(scene, [small]);
  expect(refused).toMatchObject({
    reasons: ["tnt1.public.i allows no instances with the memory-size 64,128"],
  });
  expect(names(allocate(scene, [small], { ignorePolicy: true }))).toEqual(["tnt1"]);
});

test("evacuation moves each instance after its former host releases it", () => {
  const log = withHosts(3);
  const scene = sceneOf(log, [offers(), offers(), offers()]);
  const among = new Set(["peer-1"]);
  for (const n of [1, 2]) run(log, createInstance(scene, wantInstance(n), { among }));
  const moves = evacuateHost(scene, "peer-1");
  expect(moves.map(({ work }) => work.host?.uid)).toEqual([2, 3]);
  const [first] = moves;
  const job = run(log, (first as (typeof moves)[number]).work, false);
  expect(job.status).toBe("running");
  log.must({ type: "instance.released", uuid: "i-1", term: at(log).term });
  log.must({ type: "job.advance" });
  const next = log.state.jobs.get(job.id) as Job;
  log.must({ type: "job.report", id: job.id, turn: next.turn, task: 0, outcome: { ok: true, result: null } });
  expect(log.state.jobs.get(job.id)?.status).toBe("success");
  expect(at(log).host).toBe("peer-2");
});

test("on an unreachable host, start and delete fail but stop and forced delete succeed", () => {
  const log = withHosts(2);
  run(log, createInstance(sceneOf(log, [offers()]), wantInstance(1)));
  const scene = sceneOf(log, [{ ...offers(), liveness: "dead" }, offers()]);
  expect(run(log, startInstance(scene, at(log))).ops[0]?.error?.kind).toBe("peer_unreachable");
  expect(run(log, stopInstance(scene, at(log))).status).toBe("success");
  expect(at(log).wanted).toBe("down");
  expect(run(log, deleteInstance(scene, at(log))).status).toBe("error");
  expect(run(log, deleteInstance(scene, at(log), { force: true })).status).toBe("success");
  expect(log.state.instances.size).toBe(0);
});

test("derives the status from the desired state and host reports", () => {
  const log = withHosts(2);
  run(log, createInstance(sceneOf(log, [offers()]), wantInstance(1)));
  const says = (state: InstanceReport["state"]) =>
    offers({ instances: [{ uuid: "i-1", state, memory: 128, vcpus: 1, why: "" }] });
  const status = (...hosts: Parameters<typeof sceneOf>[1]) =>
    instanceView(sceneOf(log, hosts) satisfies Scene, at(log)).status;
  expect(status(says("up"))).toBe("running");
  expect(status(says("ended"))).toBe("USER_down");
  expect(status(says("failed"))).toBe("ERROR_down");
  expect(status(says("up"), says("up"))).toBe("ERROR_wrongnode");
  expect(status({ ...says("up"), liveness: "dead" })).toBe("ERROR_nodedown");
  log.must({ type: "instance.stop", uuid: "i-1" });
  expect(status(says("up"))).toBe("ERROR_up");
  expect(status(says("stopping"))).toBe("running");
  expect(status(says("down"))).toBe("ADMIN_down");
  log.must({ type: "instance.stop", uuid: "i-1", offline: true });
  expect(status(says("down"))).toBe("ADMIN_offline");
});

test("each operation runs on the instance's host", () => {
  const log = withHosts(2);
  const scene = sceneOf(log, [offers(), offers()]);
  const disks = [{ uuid: "d-1", name: null, size: 1024 }];
  run(log, createInstance(scene, wantInstance(1, { disk_template: "file", disks, wanted: "down" })));
  const orders = [
    () => reinstallInstance(scene, at(log), { system: "web" }),
    () => startInstance(scene, at(log)),
    () => restartInstance(scene, at(log), 0),
    () => changeInstance(scene, at(log), { vcpus: 2 }),
    () => growDisk(scene, at(log), 0, 2048),
    () => stopInstance(scene, at(log)),
  ];
  for (const order of orders) {
    const { steps } = order();
    expect(steps[1]).toMatchObject({
      do: "hosts",
      work: SETTLE,
      tasks: [{ peer: "peer-1", params: { uuid: "i-1" } }],
    });
    expect(run(log, order()).status).toBe("success");
  }
  expect(run(log, renameInstance(scene, at(log), "mail")).status).toBe("success");
  expect(at(log)).toMatchObject({
    name: "mail",
    vcpus: 2,
    wanted: "down",
    disks: [{ size: 2048 }],
    made: true,
  });
  expect(run(log, growDisk(scene, at(log), 1, 2048)).ops[0]?.error?.kind).toBe("not_found");
  expect(moveInstance(scene, at(log)).host?.peer).toBe("peer-2");
  const silent = sceneOf(log, [{ ...offers(), liveness: "dead" }, offers()]);
  expect(run(log, moveInstance(silent, at(log))).ops[0]?.error?.kind).toBe("change_refused");
  expect(instanceViews(scene).map(isRunning)).toEqual([null]);
});

test("recreates a lost host's disks on another host on request", () => {
  const log = withHosts(3);
  const disks = [{ uuid: "d", name: null, size: 1024 }];
  const wish = wantInstance(1, { disk_template: "file", disks, wanted: "down" });
  run(log, createInstance(sceneOf(log, [offers(), undefined, undefined]), wish));
  expect(at(log)).toMatchObject({ host: "peer-1", made: true });
  const among = new Set(["peer-2"]);
  const all = sceneOf(log, [offers(), offers(), offers()]);
  expect(run(log, remakeDisks(all, at(log), { among })).ops[0]?.error?.kind).toBe("change_refused");

  const scene = sceneOf(log, [undefined, offers(), offers()]);
  expect(run(log, remakeDisks(scene, at(log))).ops[0]?.error?.kind).toBe("peer_unreachable");
  const { id } = run(log, remakeDisks(scene, at(log), { among }), false);
  expect(at(log)).toMatchObject({ host: null, former: "peer-1", next: "peer-2", made: false });
  // Act as the leader, which places the instance once the former host's lease has expired.
  log.must({ type: "instance.place", uuid: "i-1", term: at(log).term, host: "peer-2" });
  log.must({ type: "job.advance" });
  const { turn } = log.state.jobs.get(id) as Job;
  log.must({ type: "job.report", id, turn, task: 0, outcome: { ok: true, result: null } });
  expect(log.state.jobs.get(id)?.status).toBe("success");
  expect(at(log)).toMatchObject({ host: "peer-2", made: true, source: null });
});

test("disk capacity counts allocated sizes, not actual usage", () => {
  const log = withHosts(1);
  const big = (n: number) =>
    wantInstance(n, { disk_template: "file", disks: [{ uuid: `d-${n}`, name: null, size: 60_000 }] });
  const scene = sceneOf(log, [offers({ room: 100_000 })]);
  expect(run(log, createInstance(scene, big(1))).status).toBe("success");
  const second = run(log, createInstance(scene, big(2)));
  expect(JSON.stringify(second.ops[0]?.error)).toContain("has too little disk");
});
