import { expect, test } from "vitest";

import { jobCommand } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import {
  clusterSubject,
  type ActionOrder,
  queueLockOf,
  nodeSubject,
  orderJobSpec,
  type ActionSubject,
} from "#shared/scaling-groups/action-job-specs.ts";
import { commands } from "#shared/scaling-groups/plans/action-steps.ts";
import { plansFor, prepareJob, type Plans } from "#shared/planner/job-planner.ts";
import { ADJUSTMENTS } from "#shared/scaling-groups/resize-calculation.ts";
import { evaluateNodes } from "#shared/scaling-groups/node-status.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { invariantViolations } from "#shared/registry/invariants.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { applyEntry } from "#shared/registry/apply-entry.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";
import { selectSeeds } from "#test/sim/seeds.ts";
import type { NodeObservation } from "#shared/scaling-groups/node-observations.ts";

// Goal: under concurrent requests and stale plans, each scaling group stays within its limits, no node is lost or has
// two owners, each message is processed once, and all agents agree regardless of snapshot timing.
// Method: runs the production planner and reducers while hosts complete or fail tasks in random order. SIM_SEEDS=n runs
// n seeds, and SIM_SEED=k replays one.

const seeds = selectSeeds(60);

const PROFILE = { type: "muster.instance", version: "1.0", properties: { system: "web", memory: 16 } };
const HOOK = {
  type: "senlin.policy.deletion",
  version: "1.1",
  properties: { hooks: { type: "webhook", params: { url: "http://drain.example/" }, timeout: 60 } },
};
const ENDED: ReadonlySet<string> = new Set(["success", "error", "canceled"]);

test.each(seeds)("concurrent requests preserve size limits and node ownership (SIM_SEED=%i)", (seed) => {
  const prng = new Prng(seed);
  const log = withHosts(3);
  const { state } = log;
  const uuid = (): string =>
    "xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx".replaceAll("x", () => prng.below(16).toString(16));
  const profile = { kind: "muster.instance-1.0", spec: PROFILE, metadata: {}, by: "a" };
  log.must({ type: "profile.create", id: "p", name: "p", ...profile });
  log.must({
    type: "policy.create",
    id: "h",
    name: "h",
    kind: "senlin.policy.deletion-1.1",
    spec: HOOK,
    by: "a",
  });

  const clusterView = () => {
    const reports = (peer: string) =>
      [...state.instances.values()]
        .filter(({ host }) => host === peer)
        .map((one) => {
          const runs = one.wanted === "up" && !broken.has(one.uuid);
          const sizes = { memory: one.memory.max, vcpus: one.vcpus };
          return { uuid: one.uuid, state: runs ? ("up" as const) : ("failed" as const), why: "", ...sizes };
        });
    const hosts = [1, 2, 3].map((n) => makeHostView({ instances: reports(`peer-${n}`) }));
    return clusterViewOf(log, hosts);
  };
  const broken = new Set<string>();
  const seen = new Map<string, NodeObservation>();
  let nowMs = 0;

  const planning = () => ({ clusterView: clusterView(), random: prng, at: epochMs(nowMs) });

  const apply = (command: Command): ReturnType<typeof log.apply> => {
    const nodes = [...state.groupNodes.values()];
    const clusters = [...state.scalingGroups.values()];
    const applied = log.apply(command);
    for (const { id, cluster } of nodes) {
      const now = state.groupNodes.get(id)?.cluster ?? null;
      expect(cluster === null || now === null || now === cluster, "a node has changed its owner").toBe(true);
    }
    for (const { id, action } of clusters) {
      const now = state.scalingGroups.get(id);
      const isTaken = action !== null && now !== undefined && now.action !== null && now.action !== action;
      expect(isTaken && now.actionName !== "CLUSTER_DELETE", "two actions are at work on a cluster").toBe(
        false,
      );
    }
    return applied;
  };

  const order = (subject: ActionSubject, what: ActionOrder, ...before: Command[]): void => {
    const desired = { action: uuid(), cause: "RPC Request", inputs: {} } as const;
    const spec = orderJobSpec(desired, subject, what, before.length === 0 ? [] : [commands(...before)]);
    const isMessage = what.what === "check" || (what.what === "scale" && prng.chance(0.5));
    const line = isMessage ? { locks: [queueLockOf({ id: subject.cluster ?? "" })] } : {};
    apply(jobCommand(prepareJob(planning(), { ...spec, ...line }), { name: "a" }));
  };

  /** Plans that were computed but have not reached the log yet. */
  const pendingPlans: Plans[] = [];
  /** Plans the pending job steps. Sometimes a second leader plans the same steps and submits them late. */
  const plan = (): void => {
    for (let leaders = 1 + prng.below(2); leaders > 0; leaders -= 1) {
      const found = plansFor(planning());
      if (found !== null) pendingPlans.push(found);
    }
    while (pendingPlans.length > 0 && prng.chance(0.8)) {
      const next = pendingPlans.splice(prng.below(pendingPlans.length), 1)[0] as Plans;
      const waiting = new Map(liveJobs(state).map(({ id, turn }) => [id, turn]));
      const { result, changes } = apply({ type: "job.plans", ...next });
      const isDone = next.plans.every(({ id, turn }) => waiting.get(id) !== turn);
      if (result?.ok === true && isDone) expect(changes, "an order was planned twice").toEqual([]);
    }
  };

  /** Randomly completes node deletion hooks and expires waiting job steps. */
  const releaseNodes = (): void => {
    for (const { id: only, cluster: id, action, waits } of state.departures.values())
      if (waits && prng.chance(0.3)) log.must({ type: "elasticcluster.let_go", id, action, only });
    for (const job of liveJobs(state)) {
      const step = awaitedStep(job);
      const isLenient = (step?.do === "until" || step?.do === "hosts") && step.lenient === true;
      if (isLenient && prng.chance(0.3)) log.must({ type: "job.expire", id: job.id, turn: job.turn });
    }
  };

  /** Advances time and runs the periodic work of the hosts and the leader. */
  const tick = (): void => {
    nowMs += 1000 + prng.below(4000);
    plan();
    releaseNodes();
    for (const { uuid, deleting, term } of state.instances.values())
      if (deleting && prng.chance(0.8)) log.apply({ type: "instance.deleted", uuid, term });
    const actions = new Set(liveJobs(state).map(({ ops }) => String(ops[0]?.params["id"])));
    const { finished, found } = evaluateNodes(clusterView(), seen, { nowMs, live: actions });
    log.must({ type: "elasticnode.finished", nodes: finished });
    log.must({ type: "elasticnode.found", nodes: found });
    for (const { id, action } of state.scalingGroups.values())
      if (action !== null && !actions.has(action)) log.must({ type: "elasticcluster.end", id, action });
    log.must({ type: "job.advance" });
  };

  const random = (cluster: ScalingGroup): ActionOrder => {
    const own = nodesOfCluster(state, cluster.id).map(({ id }) => id);
    // Some requests try to add nodes that already belong to a cluster.
    const isFair = prng.chance(0.7);
    const free = [...state.groupNodes.values()]
      .filter(({ cluster: owner }) => owner === null || !isFair)
      .map(({ id }) => id);
    const number = prng.below(200) - 60;
    const adjustment = { type: prng.pick(ADJUSTMENTS), number: Math.abs(number) % 9, minStep: prng.below(3) };
    const spec = {
      adjustment,
      minSize: null,
      maxSize: prng.chance(0.3) ? 9 : null,
      strict: prng.chance(0.5),
    };
    const event = prng.pick(["CLUSTER_SCALE_IN", "CLUSTER_SCALE_OUT"] as const);
    const member = { id: uuid(), role: "", metadata: {}, profile: "p" };
    return prng.pick<ActionOrder>([
      { what: "scale", event, count: 1 + prng.below(3) },
      { what: "scale", event, count: null },
      { what: "resize", wish: spec },
      { what: "check" },
      { what: "add_nodes", nodes: free.length > 0 ? prng.shuffle(free).slice(0, 2) : ["none"] },
      { what: "del_nodes", nodes: own.length > 0 ? [prng.pick(own)] : ["none"], destroys: prng.chance(0.5) },
      { what: "recover", operation: "RECREATE", check: true, capacity: true },
      { what: "create_member", ...member },
      prng.chance(0.2) ? { what: "delete", isForced: false } : { what: "resize", wish: spec },
    ]);
  };

  for (let step = 0; step < 60; step += 1) {
    const clusters = [...state.scalingGroups.values()];
    const nodes = [...state.groupNodes.values()];
    if (clusters.length < 3 && prng.chance(0.4)) {
      const sizes = {
        min_size: prng.below(2),
        max_size: 3 + prng.below(4),
        desired_capacity: 1 + prng.below(3),
      };
      const own = { id: uuid(), name: "c", profile: "p", timeout_s: 60, metadata: {}, config: {}, by: "a" };
      order(
        clusterSubject({ ...own, timeoutS: 60 }),
        { what: "fill" },
        { type: "elasticcluster.create", ...own, ...sizes },
      );
      const binding = { id: own.id, binding: uuid(), policy: "h", enabled: true };
      if (prng.chance(0.5)) log.must({ type: "elasticcluster.attach", ...binding });
    } else if (clusters.length > 0) {
      const cluster = prng.pick(clusters);
      order(clusterSubject(cluster), random(cluster));
    }
    if (prng.chance(0.2)) {
      const own = { id: uuid(), name: "n" };
      const alone = { role: "", metadata: {}, by: "a", profile: "p" };
      order(nodeSubject({ ...own, cluster: null }), { what: "create_node", ...own, ...alone });
    }
    if (nodes.length > 0 && prng.chance(0.05)) {
      const node = prng.pick(nodes);
      order(nodeSubject(node), { what: "delete_node", node: node.id, isForced: false });
    }
    if (nodes.length > 0 && prng.chance(0.1)) broken.add(prng.pick(nodes).instance);
    if (prng.chance(0.7)) tick();
    expect(invariantViolations(state)).toEqual([]);
  }
  broken.clear();
  for (let i = 0; i < 60 || (i < 600 && liveJobs(state).length > 0); i += 1) tick();

  expect(invariantViolations(state)).toEqual([]);
  expect(liveJobs(state).map(({ ops }) => ops[0]?.name)).toEqual([]);
  expect([...state.jobs.values()].every(({ status }) => ENDED.has(status))).toBe(true);
  const owned = [...state.groupNodes.values()].filter(({ status }) => status === "active");
  for (const { instance } of owned) expect(state.instances.has(instance)).toBe(true);
  const used = new Set([...state.groupNodes.values()].map(({ instance }) => instance));
  const strays = [...state.instances.values()].filter(({ uuid, deleting }) => !used.has(uuid) && !deleting);
  expect(strays, "every instance belongs to a node").toEqual([]);

  // An agent restored from a snapshot taken halfway through must reach the same state.
  const half = Math.floor(log.entries.length / 2);
  let other = emptyState();
  for (const [i, entry] of log.entries.entries()) {
    applyEntry(other, entry);
    if (i === half) other = decodeState(encodeState(other));
  }
  expect(encodeState(other)).toBe(encodeState(state));
});
