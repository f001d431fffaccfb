import { describe, expect, test } from "vitest";

import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { isReconciled, releaseOf } from "#shared/registry/queries/reconciled-groups.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { routesOfTarget } from "#shared/scaling-groups/address-balancers.ts";
import { isAwaited } from "#shared/scaling-groups/awaited-backends.ts";
import { planHaproxy } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { makeHostView } from "#test/support/instances/instance-builders.ts";
import { clusterWith } from "#test/support/instances/planned-clusters.ts";

interface Situation {
  readonly report?: Partial<InstanceReport> | null;
  readonly liveness?: "alive" | "suspect" | "dead";
  readonly instance?: Partial<Instance>;
  readonly node?: Partial<GroupNode>;
  readonly isLeaving?: true;
  readonly desired?: number;
  readonly state?: object;
}

const health = (state: "starting" | "passing" | "failing") => ({ health: { state, check: 0, why: "" } });
const exitAt = (at: number) => ({ end: { why: "exit code 1", at, said: "" } });
const CHANGED_AT = 1000;
const STARTING = { state: "starting" } as const;
const FAILED = { state: "failed" } as const;
/** A volume that is not made yet has no data that would prevent a failover. */
const MOVABLE = {
  disks: [{ uuid: "d", name: null, size: 1, mount: "/data" }],
  made: false,
  autoBalance: true,
};

/** Builds a group whose only instance serves, and then changes that. */
function situation({ report = {}, liveness = "alive", desired = 1, ...changes }: Situation) {
  const base = clusterWith({ scaling_groups: { web: { image: "app", size: 1, port: 8080, health: "/up" } } });
  const registry = base.registry as RegistryState;
  const [planned] = registry.scalingGroups.values();
  if (!isReconciled(planned)) throw new Error("no group");
  const state = { ...planned.desiredState, stable: releaseOf(planned), rollout: null, ...changes.state };
  const group = { ...planned, desired, desiredState: state };
  const node = nodesOfCluster(registry, group.id)[0] ?? expect.unreachable();
  const recorded = registry.instances.get(node.instance);
  const instance = { ...recorded, changedAt: CHANGED_AT, ...changes.instance } as Instance;
  const serving = {
    status: "active",
    work: null,
    port: 15_000,
    leaving: changes.isLeaving ? group.id : null,
  } as const;
  registry.scalingGroups.set(group.id, group);
  registry.groupNodes.set(node.id, { ...node, ...serving, ...changes.node });
  registry.instances.set(instance.uuid, instance);
  const up = { uuid: instance.uuid, state: "up", memory: 0, vcpus: 1, why: "", port: 15_000 } as const;
  const host = makeHostView({ instances: report ? [{ ...up, ...health("passing"), ...report }] : [] });
  const view: ClusterView = { registry, membership: { view: () => ({ ...host, liveness }) } };
  return { view, group, instance };
}

const EITHER: readonly [string, boolean, Situation][] = [
  ["serves", false, {}],
  ["stops without a drain", true, { report: { state: "stopping" } }],
  ["is held for a switchover", true, { report: { state: "down", isHeld: true } }],
  ["is between two hosts", true, { instance: { host: null, next: "peer-2" } }],
  ["is not reported by its new host yet", true, { report: null }],
  ["starts", true, { report: STARTING }],
  ["has not passed its check yet", true, { report: health("starting") }],
  ["restarts long after a crash", true, { report: { ...STARTING, ...exitAt(CHANGED_AT - 1) } }],
  ["starts again after a crash", false, { report: { ...STARTING, ...exitAt(CHANGED_AT + 1) } }],
  ["has crashed", false, { report: FAILED }],
  ["fails its check", false, { report: health("failing") }],
  ["is stopped on purpose", false, { report: { state: "stopping" }, instance: { wanted: "down" } }],
  ["is on a lost host", false, { liveness: "dead" }],
  ["fails over with its volumes", true, { liveness: "dead", instance: MOVABLE }],
  ["may have to", true, { liveness: "suspect", instance: MOVABLE }],
  ["cannot fail over", false, { liveness: "dead", instance: { ...MOVABLE, autoBalance: false } }],
];

test.each(EITHER)("an instance that %s is awaited: %s", (_what, expected, changes) => {
  const { view, instance } = situation(changes);
  expect(isAwaited(view, { instance })).toBe(expected);
});

test("a standalone instance without a check is awaited, and gets no requests, until it listens", () => {
  const outlooks = [{ awaitedPort: "unchecked" }, { awaitedPort: "closed" }, {}].map((report) => {
    const { view, instance: node } = situation({ report: { health: undefined, ...report } as object });
    const { owner: _group, ...instance } = node;
    (view.registry as RegistryState).instances.set(instance.uuid, instance);
    const { routes } = routesOfTarget(view, { instance });
    return [routes.isAwaited, routes.backends.length, routes.unheard !== undefined];
  });
  expect(outlooks).toEqual([
    [true, 0, true],
    [true, 0, false],
    [false, 1, false],
  ]);
});

describe("a group's port holds requests", () => {
  const rollout = { failure: null, hasMixedChecks: false };

  test.each<[string, boolean, Situation]>([
    ...EITHER,
    ["is drained for its successor", true, { isLeaving: true }],
    ["is stopped for its successor", true, { isLeaving: true, instance: { wanted: "down" } }],
    ["is not recorded as ready yet", true, { node: { status: "updating", work: "update" } }],
    ["has a port that is not recorded yet", true, { report: { port: 15_001 } }],
    ["crashes in a release that will be rolled back", true, { report: FAILED, state: { rollout } }],
    ["serves during a release", false, { state: { rollout } }],
    ["is drained for a size of 0", false, { isLeaving: true, desired: 0 }],
    ["starts for the first time", false, { report: STARTING, state: { stable: null } }],
    ["has failed to start", false, { report: STARTING, node: { status: "error", hasFailedWork: true } }],
    ["is healed again and again", false, { isLeaving: true, state: { retries: 2 } }],
  ])("if its instance %s: %s", (_what, expected, changes) => {
    const { view } = situation(changes);
    const { pools } = planHaproxy(view, {
      threads: 1,
      trusted: [],
      ipv6: "off",
      member: view.registry.members.values().next().value ?? expect.unreachable(),
      offer: { defaultBalancer: "0.0.0.0" },
      addresses: new Map(),
      sites: [],
      certificates: new Map(),
      thumbprint: null,
    });
    expect(pools.map(({ routes }) => routes.isAwaited)).toEqual([expected]);
  });
});
