import { expect, test } from "vitest";

import { ScalingGroupController } from "#agent/controllers/scaling-groups.ts";
import { InstanceFailoverController } from "#agent/controllers/instance-failover.ts";
import { JobController } from "#agent/controllers/job-conditions-and-timeouts.ts";
import { Planner } from "#agent/controllers/job-planner.ts";
import type { Membership } from "#agent/ports/membership.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { clusterSubject, orderJobSpec, type ActionOrder } from "#shared/scaling-groups/action-job-specs.ts";
import { commands } from "#shared/scaling-groups/plans/action-steps.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { selectSeeds } from "#test/sim/seeds.ts";

// Goal: if a host dies during a scale-out, the scaling group still reaches its desired size on live hosts.
// Method: runs the production planner, controllers and reducers with slow hosts, one host failure and leader changes.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(30);

const PEERS = ["peer-1", "peer-2", "peer-3", "peer-4"];
const STEP_MS = 500;
const STEPS_MAX = 1200;
const SOFTWARE = { software_version: SOFTWARE_VERSION };
const PROFILE = { type: "muster.instance", version: "1.0", properties: { system: "web", memory: 16 } };

test.each(seeds)(
  "a scale-out reaches the desired size despite a host failure (SIM_SEED=%i)",
  async (seed) => {
    const prng = new Prng(seed);
    const registry = new LocalRegistry();
    const { state } = registry;
    const submit = async (command: Command): Promise<void> => {
      const { result } = await registry.submit(command, { by: "a" });
      expect(result.ok, JSON.stringify(result)).toBe(true);
    };
    await submit(makeCluster(makeMember(1, SOFTWARE)));
    for (const n of [2, 3, 4]) {
      await submit({ type: "member.add", member: makeMember(n, SOFTWARE) });
      await submit({ type: "member.activate", peer: `peer-${n}` });
    }
    await submit({
      type: "profile.create",
      id: "p",
      name: "p",
      kind: "muster.instance-1.0",
      spec: PROFILE,
      metadata: {},
      by: "a",
    });

    let nowMs = 1000;
    let dead: string | null = null;
    let diedMs = Infinity;
    /** Time at which each instance finishes starting on its assigned host. */
    const runsFromMs = new Map<string, number>();
    const appearsAlive = (peer: string): boolean => peer !== dead || nowMs < diedMs + 3000;
    const view = (peer: string) => {
      const instances = [...state.instances.values()].flatMap(({ uuid, host, memory, vcpus }) => {
        if (host !== peer) return [];
        const key = `${uuid} ${peer}`;
        if (!runsFromMs.has(key)) runsFromMs.set(key, nowMs + prng.below(8000));
        const runs = nowMs >= (runsFromMs.get(key) ?? 0);
        return [
          { uuid, state: runs ? ("up" as const) : ("starting" as const), why: "", memory: memory.max, vcpus },
        ];
      });
      return appearsAlive(peer) ? makeHostView({ instances }) : { liveness: "dead", report: null };
    };
    const health = { score: 0, loopDelayMs: 0 };
    const membership = { view, self: () => health, onChange: () => ({ [Symbol.dispose]: () => undefined }) };
    const deps = {
      registry,
      membership: membership as unknown as Membership,
      clock: new FakeClock(),
      log: new RecordingLog(),
    };
    const controllers = [
      new JobController(deps),
      new ScalingGroupController(deps),
      new InstanceFailoverController(deps),
      new Planner(deps),
    ];

    const tick = async (): Promise<void> => {
      nowMs += STEP_MS;
      for (const { uuid, host, term, deleting } of state.instances.values())
        if (deleting && host !== dead)
          await registry.submit({ type: "instance.deleted", uuid, term }, { by: "a" });
      if (prng.chance(0.02)) for (const controller of controllers) controller.reset();
      const alive = new Set(PEERS.filter(appearsAlive));
      const lastBarrierMs = (peer: string): number => (peer === dead ? diedMs : nowMs);
      for (const controller of controllers) {
        controller.run({ state, alive, nowMs, term: 1, lastBarrierMs, runAgain: () => undefined });
        await new Promise((resolve) => setImmediate(resolve));
      }
    };
    const order = async (action: string, spec: ActionOrder, ...before: Command[]): Promise<void> => {
      const desired = { action, cause: "RPC Request", inputs: {} } as const;
      const subject = clusterSubject({ id: "c", name: "c", timeoutS: 600 });
      const first = before.length === 0 ? [] : [commands(...before)];
      await submit(jobCommand(orderJobSpec(desired, subject, spec, first), { name: "a" }));
    };

    const sizes = { min_size: 1, max_size: 12, desired_capacity: 2 + prng.below(3) };
    const own = { id: "c", name: "c", profile: "p", timeout_s: 600, metadata: {}, config: {}, by: "a" };
    await order("a-1", { what: "fill" }, { type: "elasticcluster.create", ...own, ...sizes });
    const cluster = () => state.scalingGroups.get("c");
    while (liveJobs(state).length > 0) await tick();

    const count = 2 + prng.below(5);
    await order("a-2", { what: "scale", event: "CLUSTER_SCALE_OUT", count });
    const dies = nowMs + prng.below(10_000);
    const desired = sizes.desired_capacity + count;
    const isDone = (): boolean => {
      const hosts = nodesOfCluster(state, "c").map(
        ({ instance }) => state.instances.get(instance)?.host ?? null,
      );
      return (
        dead !== null && cluster()?.status === "active" && !hosts.includes(dead) && !hosts.includes(null)
      );
    };
    for (let step = 0; step < STEPS_MAX && !isDone(); step += 1) {
      if (dead === null && nowMs >= dies) [dead, diedMs] = [prng.pick(PEERS), nowMs];
      await tick();
    }
    const nodes = nodesOfCluster(state, "c");
    expect(nodes.map(({ status }) => status)).toEqual(Array.from({ length: desired }, () => "active"));
    expect(cluster()).toMatchObject({ desired, status: "active", action: null });
    expect(state.instances.size).toBe(desired);
    expect([...state.jobs.values()].map(({ status, ops }) => ops[0]?.error ?? status)).toEqual([
      "success",
      "success",
    ]);
  },
);
