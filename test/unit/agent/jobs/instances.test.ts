import { expect, test } from "vitest";

import { FakeDriver, type FakeRuns } from "#agent/instances/drivers/fake.ts";
import type { Launch, Up } from "#agent/instances/drivers/driver.ts";
import { InstanceKeeper } from "#agent/instances/keeper.ts";
import { HostTasks } from "#agent/jobs/host-tasks.ts";
import { moveInstance } from "#shared/instances/moves.ts";
import type { Scene } from "#shared/instances/scene.ts";
import { SETTLE, type InstanceWork } from "#shared/instances/steps.ts";
import { createInstance, deleteInstance, restartInstance, stopInstance } from "#shared/instances/work.ts";
import { jobCommand } from "#shared/jobs/wish.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import { forAllKinds, offers, wantInstance } from "#test/support/instances.ts";
import { WITHOUT_DISKS } from "#test/support/without-disks.ts";
import { leaderOf, Replicas, type Host } from "#test/unit/agent/registry/replicas.ts";

// Runs real registry nodes, instance reconcilers and host tasks in virtual time. Running instances are simulated and
// survive a restart of their host's agent.

const UUID = "i-1";
const SYSTEMS = [{ name: "web", kind: "fake" as const }];

/** Fake driver that records each instance start once, regardless of later status checks. */
class CountedDriver extends FakeDriver {
  readonly #starts: string[];
  readonly #peer: string;

  constructor(runs: FakeRuns, peer: string, starts: string[]) {
    super(runs);
    this.#peer = peer;
    this.#starts = starts;
  }

  override start(launch: Launch): Promise<Up> {
    this.#starts.push(this.#peer);
    return super.start(launch);
  }
}

/** An agent's components other than the registry. They are disposed when the agent stops. */
interface Life {
  readonly tasks: HostTasks;
  readonly keeper: InstanceKeeper;
}

class Farm {
  readonly replicas: Replicas;
  /** Hosts on which the instance was started, in order. */
  readonly starts: string[] = [];
  readonly #runs = new Map<string, FakeRuns>();
  readonly #lives = new Map<string, Life>();

  private constructor(replicas: Replicas) {
    this.replicas = replicas;
  }

  static async form(): Promise<Farm> {
    const replicas = await Replicas.form(3);
    for (const { peer } of replicas.hosts)
      await replicas.write(leaderOf(replicas), { type: "member.update", peer, software_version: "0.2.0" });
    await replicas.clock.until(
      () => replicas.hosts.every(({ replica }) => replica.state.level === 2),
      60_000,
    );
    const farm = new Farm(replicas);
    for (const host of replicas.hosts) farm.#begin(host);
    return farm;
  }

  /** Simulates an abrupt host crash by cutting off its network and disk. */
  cut(host: Host): void {
    host.up = false;
    this.replicas.mesh.leave(host.peer);
    host.disk.broken = new Error("killed");
  }

  async restart(host: Host): Promise<void> {
    await this.#end(host);
    await this.replicas.kill(host);
    await this.replicas.restart(host);
    await this.replicas.settled();
    this.#begin(host);
  }

  async stop(): Promise<void> {
    for (const host of this.replicas.hosts) await this.#end(host);
  }

  #begin(host: Host): void {
    const { clock } = this.replicas;
    const { peer: self, log, replica: registry } = host;
    const runs = this.#runs.get(self) ?? new Map();
    this.#runs.set(self, runs);
    const keeper = new InstanceKeeper(
      {
        registry,
        clock,
        log,
        self,
        drivers: forAllKinds(new CountedDriver(runs, self, this.starts)),
        leases: { take: async () => Infinity, drop: () => undefined, has: () => true },
        ...WITHOUT_DISKS,
        onChange: () => undefined,
        onGone: () => undefined,
      },
      UUID,
    );
    keeper.start();
    registry.onChange((changes) => {
      if (changes.some(({ topic }) => topic === "instances")) keeper.wake();
    });
    const settle = {
      name: SETTLE,
      carryOut: async ({ signal }: { readonly signal: AbortSignal }) => ({
        state: await keeper.settled(signal),
      }),
    };
    const tasks = new HostTasks({ registry, clock, log }, { self, works: [settle] });
    tasks.start();
    this.#lives.set(self, { tasks, keeper });
  }

  async #end({ peer }: Host): Promise<void> {
    const life = this.#lives.get(peer);
    if (life === undefined) return;
    await this.replicas.wait(
      Promise.all([life.tasks[Symbol.asyncDispose](), life.keeper[Symbol.asyncDispose]()]),
    );
  }
}

const wish = wantInstance(1, { kind: "fake" });
const ORDERS: readonly ((scene: Scene, instance: Instance) => InstanceWork)[] = [
  (scene) => createInstance(scene, wish),
  (scene, instance) => restartInstance(scene, instance, 0),
  (scene, instance) => moveInstance(scene, instance),
  (scene, instance) => stopInstance(scene, instance, { graceS: 0 }),
  (scene, instance) => deleteInstance(scene, instance, { graceS: 0 }),
];

/**
 * Runs all instance jobs and kills the leader once it has applied the nth job change. Returns whether that change
 * occurred.
 */
async function killedAt(nth: number): Promise<boolean> {
  const farm = await Farm.form();
  const { replicas } = farm;
  const leader = leaderOf(replicas);
  const other = replicas.anyUp(leader);
  let changes = 0;
  leader.replica.onChange((all) => {
    if (!leader.up || !all.some(({ topic }) => topic === "jobs")) return;
    changes += 1;
    if (changes === nth) farm.cut(leader);
  });
  const view = () => offers({ systems: SYSTEMS });
  const jobOf = (id: number): Job | undefined => other.replica.state.jobs.get(id);
  for (const [i, order] of ORDERS.entries()) {
    const id = i + 1;
    const { state } = other.replica;
    const scene = { registry: state, membership: { view } };
    const { steps, locks } = order(scene, state.instances.get(UUID) as Instance);
    const command = jobCommand({ ops: [{ name: `ORDER ${id}`, params: {}, steps }], locks }, { name: "a" });
    const { result } = await replicas.write(other, command, { timeoutMs: 60_000 });
    expect(result).toEqual({ ok: true, value: { id } });
    const isOver = (): boolean => hasEnded(jobOf(id) ?? { status: "queued" });
    await replicas.clock.until(() => !leader.up || isOver(), 60_000);
    if (!leader.up) await farm.restart(leader);
    await replicas.clock.until(isOver, 60_000);
    expect(jobOf(id), `killed at ${nth}`).toMatchObject({ status: "success", ops: [{ error: null }] });
  }
  await replicas.settled();
  await farm.stop();
  const [made, again, moved] = farm.starts;
  expect(farm.starts, `killed at ${nth}: made, restarted and moved, each once`).toHaveLength(3);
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
    while (await killedAt(nth)) nth += 1;
    expect(nth, "each is submitted, heard of by a host, and ends").toBeGreaterThan(10);
  },
);
