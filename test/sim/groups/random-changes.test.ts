import { expect, test } from "vitest";

import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { recoveryJob, resizeJob, restartJob, rollbackJob } from "#shared/manifest/group-jobs.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import { GroupWorld } from "./group-world.ts";

// Goal: the reconciler keeps its guarantees under host losses, partitions, hung instances, leader changes and
// overlapping changes. No instance runs on two hosts, which the world checks, and no surplus remains.
// Method: an oracle that reads only records validates each command of the leader, and the final state.
// SIM_SEEDS=n runs n seeds, and SIM_SEED=k replays one.

const KINDS = {
  web: { port: 8080, health: "/health" },
  worker: { update: { surge: true } },
  store: { disks: ["16M"], health: "/health" },
};
type Name = keyof typeof KINDS;
const NAMES = Object.keys(KINDS) as Name[];
const CHAOS_MS = 240_000;

const nodesOf = (world: GroupWorld, id: string) =>
  [...world.state.groupNodes.values()].filter(({ cluster }) => cluster === id);
const isServing = ({ status, leaving }: GroupNode): boolean => status === "active" && leaving === null;

/** Returns a function that validates what a command has done. */
function validate(world: GroupWorld, command: Command, violations: string[]): () => void {
  const { state } = world;
  const [nodes, instances] = [new Map(state.groupNodes), new Map(state.instances)];
  return () => {
    for (const { id, name, desired, profile, desiredState } of state.scalingGroups.values()) {
      const [before, after] = [
        [...nodes.values()].filter(({ cluster }) => cluster === id),
        nodesOf(world, id),
      ];
      const violates = (rule: string) => violations.push(`${rule}\n${world.describe(name)}`);
      const batch = Math.max(1, Math.ceil(desired / 4));
      const isHostUp = ({ instance }: GroupNode) =>
        world.view.membership.view(state.instances.get(instance)?.host ?? "").liveness === "alive";
      const serving = after.filter(isServing).length;
      if (command.type === "scalinggroup.step" && serving < before.filter(isServing).length) {
        const broken = after.filter(
          (node) => node.leaving === null && (node.status === "error" || !isHostUp(node)),
        ).length;
        // An instance whose host was lost before it confirmed the fence cannot be replaced.
        const awaitingFence = after.filter(
          (node) =>
            desiredState?.isExclusive &&
            !isHostUp(node) &&
            state.instances.get(node.instance)?.unfencedAt !== undefined,
        ).length;
        const promised = name === "store" ? desired - batch - broken : desired - awaitingFence;
        if (serving < promised)
          violates(`${name} has ${serving} ready instances of the promised ${promised}`);
      }
      if (after.some((node) => !nodes.has(node.id))) {
        const present = after.filter((node) => node.work !== "delete").length;
        if (present > desired + (name === "store" ? 0 : batch)) violates(`${name} has ${present} instances`);
      }
      for (const node of before) {
        const [was, is] = [instances.get(node.instance), state.instances.get(node.instance)];
        // An instance that is given up on a lost host is not stopped before that host returns.
        const isReachable = world.view.membership.view(is?.host ?? "").liveness === "alive";
        const isStopped = was?.wanted === "up" && is?.wanted !== "up" && (is === undefined || isReachable);
        if (isStopped && isServing(node)) violates(`${node.name} was stopped while in service`);
        const hasRequests =
          world.processes.has(node.instance) && world.nowMs < (world.requestsEndMs.get(node.instance) ?? 0);
        if (isStopped && name === "web" && hasRequests) violates(`${node.name} was stopped during a request`);
        const isDiscarded =
          was !== undefined && was.disks.length > 0 && !was.deleting && (is?.deleting ?? !is);
        const isRequested = node.profile !== profile || before.length > desired || node.due === "replace";
        if (isDiscarded && !isRequested) violates(`the disk of ${node.name} was discarded`);
      }
      const stable = JSON.stringify(state.profiles.get(desiredState?.stable?.profile ?? "")?.spec ?? "");
      if (stable.includes("crash") || (stable.includes("deaf") && name !== "worker"))
        violates(`${name} has accepted a broken release`);
    }
  };
}

function change(world: GroupWorld, sizes: Record<Name, number>, asksRecovery: Set<string>): void {
  const { prng, view, state } = world;
  const name = prng.pick(NAMES);
  const group = world.group(name);
  const release = `${prng.pick(["good", "good", "good", "crash", "deaf"])}${prng.below(3)}`;
  const resize = (): number => (sizes[name] = 1 + prng.below(7));
  const job = prng.pick([...liveJobs(state), undefined]);
  const instance = prng.pick([...world.instances(name), undefined]);
  prng.pick([
    () => world.apply({ [name]: { image: "web", ...KINDS[name], params: { release } } }),
    () => world.apply({ [name]: { image: "web", ...KINDS[name], params: { release }, size: resize() } }),
    () => world.apply({ [name]: { image: "web", ...KINDS[name], params: { release }, exclusive: true } }),
    () => world.act((action) => resizeJob(view, action, group, resize())),
    () => world.act((action) => restartJob(action, group)),
    () => world.act((action) => rollbackJob(view, action, group, "a")),
    () => asksRecovery.add(name) && world.act((action) => recoveryJob(action, group)),
    () => job && world.log.must({ type: "job.cancel", id: job.id }),
    () => {
      if (instance === undefined) return;
      const { steps, locks } = planOnLeader({
        what: "move_instance",
        instance: instance.uuid,
        where: { elsewhere: true },
      });
      world.submit({ ops: [{ name: "MOVE", params: {}, steps }], locks });
    },
  ])();
}

// In seed 252, an instance becomes ready just before a former leader's step drains it.
// In seed 76, one hangs while the others have passed only briefly, so that the failure may be a common one.
test.each([...new Set([...selectSeeds(400, 7), 76, 252])])(
  "groups keep their guarantees and converge (SIM_SEED=%i)",
  async (seed) => {
    const world = new GroupWorld(seed);
    const { prng, state } = world;
    const sizes = { web: 1 + prng.below(6), worker: 1 + prng.below(6), store: 1 + prng.below(4) };
    const specOf = (name: Name, release: string) => ({
      image: "web",
      ...KINDS[name],
      size: sizes[name],
      params: { release },
    });
    const applyAll = (release: string) =>
      world.outcomeOf(world.apply(Object.fromEntries(NAMES.map((name) => [name, specOf(name, release)]))));
    const violations: string[] = [];
    const asksRecovery = new Set<string>();
    world.watch = (command) => {
      const done = validate(world, command, violations);
      return () => {
        done();
        const marked = [...state.groupNodes.values()].find(
          ({ due, name }) => due === "replace" && name.startsWith("store"),
        );
        if (marked && !asksRecovery.has("store"))
          violations.push(`${marked.name} is to be replaced without a request`);
      };
    };
    expect(await applyAll("good")).toBe("success");

    for (const endMs = world.nowMs + CHAOS_MS; world.nowMs < endMs; await world.tick()) {
      try {
        if (prng.chance(0.02)) change(world, sizes, asksRecovery);
      } catch (error) {
        // Such as a rollback without an earlier version.
        if (!(error instanceof AppError)) throw error;
      }
      if (prng.chance(0.01)) world.changeLeader();
      if (prng.chance(0.004) && world.down.size < 2) {
        const peer = prng.pick(world.peers);
        if (!world.down.has(peer)) {
          world.down.set(peer, world.nowMs);
          if (prng.chance(0.6)) world.cutOff.add(peer);
          else world.cutOff.delete(peer);
        }
      }
      for (const peer of world.down.keys()) if (prng.chance(0.006)) world.down.delete(peer);
      const victim = prng.chance(0.005) ? prng.pick([...world.processes.values(), undefined]) : undefined;
      if (victim !== undefined) victim.isHung = true;
      if (violations.length > 0) throw new Error(violations[0]);
    }

    world.down.clear();
    await world.until(() => liveJobs(state).length === 0);
    // A release that a canceled job has left behind may fail, so the operator's last change must get through regardless.
    const before = world.describe();
    expect(await applyAll("final"), before).toBe("success");
    const spreadOf = (name: Name): number => {
      const counts = world.peers.map(
        (peer) => world.instances(name).filter(({ host }) => host === peer).length,
      );
      return Math.max(...counts) - Math.min(...counts);
    };
    await world.until(
      () =>
        spreadOf("web") <= 1 &&
        spreadOf("worker") <= 1 &&
        NAMES.every((name) => world.group(name).desiredState?.reason === "settled"),
    );
    for (const name of NAMES) {
      expect(world.instances(name).map(({ params }) => params["release"])).toEqual(
        Array(sizes[name]).fill("final"),
      );
      expect(world.group(name)).toMatchObject({ status: "active", action: null });
    }
    await world.run(30_000);
    const { index } = state;
    await world.run(30_000);
    expect([violations[0], state.index, invariantViolations(state)]).toEqual([undefined, index, []]);
    expect(state.instances.size).toBe(sizes.web + sizes.worker + sizes.store);
    expect(new Set(world.processes.keys())).toEqual(new Set(state.instances.keys()));
  },
);
