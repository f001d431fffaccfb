import { describe, expect, test } from "vitest";

import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import { FakeWork } from "#test/support/fakes/fake-task-handler.ts";
import {
  leaderOf,
  RegistryCluster,
  type Host,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

const ADMIN = { name: "admin@example.com" };

/** Three agents that execute job tasks. Resources created on a host survive an agent restart. */
class Workers {
  readonly replicas: RegistryCluster;
  readonly things = new Map<string, Set<string>>();
  readonly #tasks = new Map<string, HostTasks>();
  readonly #works = new Map<string, FakeWork>();

  private constructor(replicas: RegistryCluster) {
    this.replicas = replicas;
  }

  static async form(): Promise<Workers> {
    const replicas = await RegistryCluster.form(3);
    const workers = new Workers(replicas);
    for (const host of replicas.hosts) workers.#startTasks(host);
    return workers;
  }

  #startTasks(host: Host): void {
    const { clock } = this.replicas;
    const things = this.things.get(host.peer) ?? new Set();
    this.things.set(host.peer, things);
    const work = new FakeWork(things);
    this.#works.set(host.peer, work);
    const tasks = new HostTasks(
      { registry: host.replica, clock, log: host.log },
      { self: host.peer, handlers: [work] },
    );
    this.#tasks.set(host.peer, tasks);
    tasks.start();
  }

  heldOn(peer: string): number {
    return this.#works.get(peer)?.held.size ?? 0;
  }

  release(): void {
    for (const work of this.#works.values()) work.release();
  }

  /** Simulates an abrupt host crash by cutting off its network and disk. */
  crash(host: Host): void {
    host.up = false;
    this.replicas.mesh.leave(host.peer);
    host.disk.broken = new Error("killed");
  }

  async restart(host: Host): Promise<void> {
    await this.replicas.wait(this.#tasks.get(host.peer)?.[Symbol.asyncDispose]() ?? Promise.resolve());
    await this.replicas.kill(host);
    await this.replicas.restart(host);
    // Catch up before starting the task runner, so it must find its tasks without a change event.
    await this.replicas.settled();
    this.#startTasks(host);
  }

  async stop(): Promise<void> {
    for (const tasks of this.#tasks.values()) await this.replicas.wait(tasks[Symbol.asyncDispose]());
  }
}

/** One job step of each kind, in sequence. A separate write satisfies the `until` condition. */
const STEPS: readonly StepSpec[] = [
  { do: "commands", commands: [{ type: "zone.create", name: "begun" }] },
  {
    do: "hosts",
    work: "make",
    timeout_ms: 60_000,
    tasks: ["peer-1", "peer-2", "peer-3"].map((peer) => ({ peer, params: { thing: "disk" } })),
  },
  {
    do: "until",
    timeout_ms: 60_000,
    conditions: [{ topic: "zones", id: "2", is: { field: "name", in: ["there"] } }],
  },
  { do: "commands", commands: [{ type: "zone.create", name: "done" }] },
];

const jobAt = ({ replica }: Host): Job | undefined => replica.state.jobs.get(1);

function hasEndedAt(host: Host): boolean {
  const job = jobAt(host);
  return job !== undefined && hasEnded(job);
}

/** Runs the job and kills the leader once it has applied the nth job change. Returns whether that change occurred. */
async function runWithLeaderCrash(nth: number): Promise<boolean> {
  const workers = await Workers.form();
  const { replicas } = workers;
  const { clock } = replicas;
  const leader = leaderOf(replicas);
  const ends: string[] = [];
  let changes = 0;
  for (const host of replicas.hosts) {
    host.replica.onChange((all) => {
      if (!all.some(({ topic }) => topic === "jobs")) return;
      if (hasEndedAt(host)) ends.push(host.peer);
      if (host !== leader || !host.up) return;
      changes += 1;
      if (changes === nth) workers.crash(host);
    });
  }
  const other = replicas.anyUp(leader);
  const ops = [{ name: "TEST", params: {}, steps: STEPS }];
  // The agent resubmits the command automatically if the leader crashes while handling it.
  const submitted = replicas.write(other, jobCommand({ ops }, ADMIN), { timeoutMs: 60_000 });
  expect((await submitted).result).toEqual({ ok: true, value: { id: 1 } });
  const waits = (): boolean => jobAt(other)?.turn === 2;
  await clock.until(() => !leader.up || waits(), 60_000);
  if (!leader.up) await workers.restart(leader);
  await clock.until(waits, 60_000);
  await replicas.write(other, { type: "zone.create", name: "there" }, { timeoutMs: 60_000 });
  const isOver = (): boolean => replicas.hosts.every((host) => hasEndedAt(host));
  await clock.until(() => !leader.up || isOver(), 60_000);
  if (!leader.up) await workers.restart(leader);
  await clock.until(isOver, 60_000);
  await replicas.settled();
  await workers.stop();

  const job = jobAt(other);
  expect(job).toMatchObject({ id: 1, status: "success" });
  expect(job?.log.map(({ text }) => text)).toContain("making disk");
  expect(other.replica.state.jobs.size).toBe(1);
  const zones = [...other.replica.state.zones.values()].map(({ name }) => name);
  expect(zones.toSorted(), "each command took effect once").toEqual(["begun", "done", "there"]);
  for (const things of workers.things.values()) expect([...things]).toEqual(["disk"]);
  expect(new Set(ends).size, "it has ended once on each agent").toBe(ends.length);
  expect(new Set(replicas.registries()).size).toBe(1);
  return changes >= nth;
}

const waitForJobEnd = (workers: Workers): Promise<void> =>
  workers.replicas.clock.until(() => workers.replicas.up.every((host) => hasEndedAt(host)), 120_000);

/** Submits a job with one `hosts` step and waits until its tasks are running. */
async function startHostStep(workers: Workers, params: object): Promise<void> {
  const { replicas } = workers;
  const tasks = ["peer-1", "peer-2"].map((peer) => ({ peer, params: { thing: "disk", ...params } }));
  const steps: StepSpec[] = [{ do: "hosts", work: "make", timeout_ms: 20_000, tasks }];
  await replicas.write(replicas.anyUp(), jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, ADMIN));
  await replicas.clock.until(() => replicas.up.every((host) => (jobAt(host)?.log.length ?? 0) >= 2), 10_000);
}

describe("a hosts step", () => {
  test("fails with the error reported by one host", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    const tasks = [
      { peer: "peer-1", params: { thing: "disk" } },
      { peer: "peer-2", params: { thing: "disk", fails: true } },
    ];
    const steps: StepSpec[] = [{ do: "hosts", work: "make", timeout_ms: 20_000, tasks }];
    const ops = ["FIRST", "SECOND"].map((name) => ({ name, params: {}, steps }));
    await replicas.write(replicas.anyUp(), jobCommand({ ops }, ADMIN));
    await waitForJobEnd(workers);
    const refusal = { kind: "change_refused", facts: { what: "make disk", reason: "there is no room" } };
    expect(jobAt(replicas.anyUp())?.ops).toMatchObject([
      { status: "error", error: refusal },
      { status: "error", error: null },
    ]);
    await workers.stop();
  });

  test("fails if the host does not support the task type", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    const steps: StepSpec[] = [
      { do: "hosts", work: "fly", timeout_ms: 20_000, tasks: [{ peer: "peer-1", params: {} }] },
    ];
    await replicas.write(replicas.anyUp(), jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, ADMIN));
    await waitForJobEnd(workers);
    expect(jobAt(replicas.anyUp())?.ops[0]?.error).toEqual({
      kind: "unknown_command",
      facts: { type: "fly" },
    });
    await workers.stop();
  });

  test("is timed out by the new leader, and its tasks stop", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    await startHostStep(workers, { holds: true });
    const leader = leaderOf(replicas);
    workers.crash(leader);
    await waitForJobEnd(workers);
    const error = jobAt(replicas.anyUp())?.ops[0]?.error;
    expect(error?.kind).toBe("peer_timeout");
    await replicas.clock.until(() => replicas.up.every(({ peer }) => workers.heldOn(peer) === 0), 10_000);
    await workers.restart(leader);
    await workers.stop();
  });

  test("moves a lenient task to another host when the assigned host fails", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    const first = replicas.anyUp(leaderOf(replicas));
    const tasks = [{ peer: first.peer, params: { thing: "call", holds: true } }];
    const steps: StepSpec[] = [{ do: "hosts", work: "make", timeout_ms: 600_000, lenient: true, tasks }];
    await replicas.write(
      leaderOf(replicas),
      jobCommand({ ops: [{ name: "TEST", params: {}, steps }] }, ADMIN),
    );
    const held = (): readonly string[] =>
      replicas.up.filter(({ peer }) => workers.heldOn(peer) > 0).map(({ peer }) => peer);
    await replicas.clock.until(() => held().length > 0, 10_000);
    expect(held()).toEqual([first.peer]);
    workers.crash(first);
    // Another host takes over the task long before the assigned host is marked as failed.
    await replicas.clock.until(() => held().length > 0, 10_000);
    expect(held(), "one other").toHaveLength(1);
    workers.release();
    await waitForJobEnd(workers);
    expect(jobAt(replicas.anyUp())).toMatchObject({
      status: "success",
      ops: [{ result: [{ thing: "call" }] }],
    });
    await workers.restart(first);
    expect(held()).toEqual([]);
    await workers.stop();
  });

  test("is aborted when its job is canceled", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    await startHostStep(workers, { holds: true });
    const { result } = await replicas.write(replicas.anyUp(), { type: "job.cancel", id: 1 });
    expect(result).toEqual({ ok: true, value: { status: "canceling" } });
    await waitForJobEnd(workers);
    expect(jobAt(replicas.anyUp())).toMatchObject({
      status: "canceled",
      ops: [{ status: "canceled", error: null }],
    });
    expect([...workers.things.values()].every((things) => things.size === 0)).toBe(true);
    await workers.stop();
  });

  test("resumes after its agents were restarted", async () => {
    const workers = await Workers.form();
    const { replicas } = workers;
    await startHostStep(workers, { holds: true });
    for (const host of replicas.hosts) {
      workers.crash(host);
      await workers.restart(host);
    }
    await replicas.clock.until(
      () => ["peer-1", "peer-2"].every((peer) => workers.heldOn(peer) === 1),
      10_000,
    );
    workers.release();
    await waitForJobEnd(workers);
    const result = [{ thing: "disk" }, { thing: "disk" }];
    expect(jobAt(replicas.anyUp())).toMatchObject({ status: "success", ops: [{ result }] });
    await workers.stop();
  });
});

describe("a job whose leader is killed", () => {
  test(
    "continues under the next leader after any job change and completes once",
    { timeout: 120_000 },
    async () => {
      let nth = 1;
      while (await runWithLeaderCrash(nth)) nth += 1;
      expect(nth, "submitted, three hosts heard, the condition there, the end").toBeGreaterThan(6);
    },
  );
});
