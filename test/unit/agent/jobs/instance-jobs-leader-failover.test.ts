import { expect, test } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake-driver.ts";
import type { LaunchSpec, RunningStatus } from "#agent/instances/drivers/driver-interface.ts";
import { InstanceReconciler } from "#agent/instances/instance-reconciler.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { moveInstance } from "#shared/instances/move-plans.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { SETTLE_TASK, type InstancePlan } from "#shared/instances/job-steps.ts";
import {
  createInstance,
  deleteInstance,
  restartInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import { forAllKinds, makeHostView, makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { DISKLESS_STUBS } from "#test/support/fakes/diskless-stubs.ts";
import { GRANTED_LEASES } from "#test/support/fakes/granted-leases.ts";
import {
  leaderOf,
  RegistryCluster,
  type Host,
} from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";

// Runs real registry nodes, instance reconcilers and host tasks in virtual time. Running instances are simulated and
// survive a restart of their host's agent.

const UUID = "i-1";
const IMAGES = [{ name: "web", kind: "fake" as const }];

/** Fake driver that records each instance start once, regardless of later status checks. */
class CountingDriver extends FakeDriver {
  readonly #starts: string[];
  readonly #peer: string;

  constructor(runs: FakeRuns, peer: string, starts: string[]) {
    super(runs);
    this.#peer = peer;
    this.#starts = starts;
  }

  override start(launch: LaunchSpec): Promise<RunningStatus> {
    this.#starts.push(this.#peer);
    return super.start(launch);
  }
}

/** An agent's components other than the registry. They are disposed when the agent stops. */
interface AgentRun {
  readonly tasks: HostTasks;
  readonly reconciler: InstanceReconciler;
}

class InstanceCluster {
  readonly replicas: RegistryCluster;
  /** Hosts on which the instance was started, in order. */
  readonly starts: string[] = [];
  readonly #runs = new Map<string, FakeRuns>();
  readonly #agentRuns = new Map<string, AgentRun>();

  private constructor(replicas: RegistryCluster) {
    this.replicas = replicas;
  }

  static async form(): Promise<InstanceCluster> {
    const replicas = await RegistryCluster.form(3);
    const cluster = new InstanceCluster(replicas);
    for (const host of replicas.hosts) cluster.#startAgent(host);
    return cluster;
  }

  /** Simulates an abrupt host crash by cutting off its network and disk. */
  crash(host: Host): void {
    host.up = false;
    this.replicas.mesh.leave(host.peer);
    host.disk.broken = new Error("killed");
  }

  async restart(host: Host): Promise<void> {
    await this.#stopAgent(host);
    await this.replicas.kill(host);
    await this.replicas.restart(host);
    await this.replicas.settled();
    this.#startAgent(host);
  }

  async stop(): Promise<void> {
    for (const host of this.replicas.hosts) await this.#stopAgent(host);
  }

  #startAgent(host: Host): void {
    const { clock } = this.replicas;
    const { peer: self, log, replica: registry } = host;
    const runs = this.#runs.get(self) ?? new Map();
    this.#runs.set(self, runs);
    const reconciler = new InstanceReconciler(
      {
        registry,
        clock,
        log,
        self,
        drivers: forAllKinds(new CountingDriver(runs, self, this.starts)),
        leases: GRANTED_LEASES,
        ...DISKLESS_STUBS,
        onChange: () => undefined,
        onGone: () => undefined,
      },
      UUID,
    );
    reconciler.start();
    registry.onChange((changes) => {
      if (changes.some(({ topic }) => topic === "instances")) reconciler.wake();
    });
    const settle = {
      name: SETTLE_TASK,
      execute: async ({ signal }: { readonly signal: AbortSignal }) => ({
        state: await reconciler.settled(signal),
      }),
    };
    const tasks = new HostTasks({ registry, clock, log }, { self, handlers: [settle] });
    tasks.start();
    this.#agentRuns.set(self, { tasks, reconciler });
  }

  async #stopAgent({ peer }: Host): Promise<void> {
    const run = this.#agentRuns.get(peer);
    if (run === undefined) return;
    await this.replicas.wait(
      Promise.all([run.tasks[Symbol.asyncDispose](), run.reconciler[Symbol.asyncDispose]()]),
    );
  }
}

const spec = makeInstanceSpec(1, { kind: "fake" });
const ORDERS: readonly ((clusterView: ClusterView, instance: Instance) => InstancePlan)[] = [
  (clusterView) => createInstance(clusterView, spec),
  (clusterView, instance) => restartInstance(clusterView, instance, 0),
  (clusterView, instance) => moveInstance(clusterView, instance),
  (clusterView, instance) => stopInstance(clusterView, instance, { graceS: 0 }),
  (clusterView, instance) => deleteInstance(clusterView, instance, { graceS: 0 }),
];

/**
 * Runs all instance jobs and kills the leader once it has applied the nth job change. Returns whether that change
 * occurred.
 */
async function runWithLeaderCrash(nth: number): Promise<boolean> {
  const cluster = await InstanceCluster.form();
  const { replicas } = cluster;
  const leader = leaderOf(replicas);
  const other = replicas.anyUp(leader);
  let changes = 0;
  leader.replica.onChange((all) => {
    if (!leader.up || !all.some(({ topic }) => topic === "jobs")) return;
    changes += 1;
    if (changes === nth) cluster.crash(leader);
  });
  const view = () => makeHostView({ systems: IMAGES });
  const jobOf = (id: number): Job | undefined => other.replica.state.jobs.get(id);
  for (const [i, order] of ORDERS.entries()) {
    const id = i + 1;
    const { state } = other.replica;
    const clusterView = { registry: state, membership: { view } };
    const { steps, locks } = order(clusterView, state.instances.get(UUID) as Instance);
    const command = jobCommand({ ops: [{ name: `ORDER ${id}`, params: {}, steps }], locks }, { name: "a" });
    const { result } = await replicas.write(other, command, { timeoutMs: 60_000 });
    expect(result).toEqual({ ok: true, value: { id } });
    const isOver = (): boolean => hasEnded(jobOf(id) ?? { status: "queued" });
    await replicas.clock.until(() => !leader.up || isOver(), 60_000);
    if (!leader.up) await cluster.restart(leader);
    await replicas.clock.until(isOver, 60_000);
    expect(jobOf(id), `killed at ${nth}`).toMatchObject({ status: "success", ops: [{ error: null }] });
  }
  await replicas.settled();
  await cluster.stop();
  const [made, again, moved] = cluster.starts;
  expect(cluster.starts, `killed at ${nth}: made, restarted and moved, each once`).toHaveLength(3);
  expect([again, moved === made]).toEqual([made, false]);
  expect(other.replica.state.jobs.size).toBe(ORDERS.length);
  expect(other.replica.state.instances.size).toBe(0);
  expect(new Set(replicas.registries()).size).toBe(1);
  return changes >= nth;
}

test(
  "instance jobs complete exactly once when the leader crashes after any job change",
  { timeout: 120_000 },
  async () => {
    let nth = 1;
    while (await runWithLeaderCrash(nth)) nth += 1;
    expect(nth, "each is submitted, heard of by a host, and ends").toBeGreaterThan(10);
  },
);
