import { expect } from "vitest";

import type { Manifest } from "#shared/contract/manifest.ts";
import { exactSize } from "#shared/scaling-groups/resize-calculation.ts";
import { instanceViews } from "#shared/instances/status-views.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { WEB } from "./changes.ts";
import { LargeWorld, peerOf } from "./large-world.ts";
import { range, type LimitCase, type Limited } from "./limit-case.ts";
import { act, createScripted, updateScripted } from "./senlin-actions.ts";
import { decryptValues } from "#shared/model/workload-values.ts";
import { TEST_CIPHER } from "#test/support/fakes/plaintext-logins.ts";

// The limits on workloads, through manifests and jobs.

type GroupSpec = NonNullable<Manifest["scaling_groups"]>[string];

/** One job holds no more groups, so a larger manifest is applied in parts. */
const GROUPS_PER_JOB = 400;

const runningIn = ({ view }: LargeWorld): number =>
  instanceViews(view).filter(({ status }) => status === "running").length;

async function drainOne(world: LargeWorld): Promise<void> {
  expect(hostLoad(world.state, peerOf(1)).count).toBeGreaterThan(0);
  world.addHost(world.state.members.size + 1);
  await world.drain(1);
  expect(hostLoad(world.state, peerOf(1)).count).toBe(0);
}

/** `groupsFor` describes the scaling groups that use so much of the resource. */
function groups(
  hosts: number,
  groupsFor: (count: number) => readonly GroupSpec[],
  count = runningIn,
): Limited {
  const world = new LargeWorld(hosts);
  let applied: (readonly [string, GroupSpec])[] = [];
  async function apply(specs: readonly GroupSpec[]): Promise<void> {
    const all = specs.map((spec, i) => [`g${i}`, { ...WEB, ...spec }] as const);
    for (let from = 0; from < all.length; from += GROUPS_PER_JOB)
      await world.apply({ scaling_groups: Object.fromEntries(all.slice(from, from + GROUPS_PER_JOB)) });
    applied = all;
  }
  return {
    count: () => count(world),
    growTo: (to) => apply(groupsFor(to)),
    async use() {
      await apply(applied.map(([, spec]) => ({ ...spec, memory: "129M" })));
      expect(new Set(world.state.instances.values().map(({ memory }) => memory.max))).toEqual(new Set([129]));
      await drainOne(world);
    },
    async clear() {
      while (applied.length > 0) {
        applied = applied.slice(0, -GROUPS_PER_JOB);
        await world.apply({ scaling_groups: Object.fromEntries(applied) }, { prunes: true });
      }
      expect(world.state.instances.size + world.state.groupNodes.size).toBe(0);
    },
  };
}

const inFullGroups = (count: number): GroupSpec[] =>
  range(-1, Math.ceil(count / SCALING_GROUP_NODES_MAX) - 1).map((i) => ({
    size: Math.min(SCALING_GROUP_NODES_MAX, count - i * SCALING_GROUP_NODES_MAX),
  }));

const variablesIn = ({ state }: LargeWorld) =>
  [...state.instances.values()].flatMap((one) => Object.entries(decryptValues(one, TEST_CIPHER).env ?? {}));

/** Returns variables that take exactly so many bytes in a request to start an instance. */
function variablesOfSize(bytes: number): Record<string, string> {
  const empty = range(0, 32).map((n) => [`OSP_${n}`, ""] as const);
  const free = bytes - JSON.stringify([empty, []]).length;
  return Object.fromEntries(
    empty.map(([name], at) => [name, "x".repeat(Math.floor((free + at) / empty.length))]),
  );
}

export const WORKLOAD_LIMITS = {
  "Instances per scaling group": () => groups(30, (size) => [{ size, port: 8080 }]),
  "Instances per host": () => groups(1, (size) => [{ size }]),
  Instances: () => groups(300, inFullGroups),
  "Scaling groups": () =>
    groups(
      30,
      (count) => range(0, count).map((n) => ({ size: n <= 100 ? 1 : 0 })),
      ({ state }) => state.scalingGroups.size,
    ),
  "Variables per instance": () =>
    groups(
      1,
      (count) => [{ size: 1, env: Object.fromEntries(range(0, count).map((n) => [`OSP_${n}`, ""])) }],
      (world) => variablesIn(world).length,
    ),
  "Size of an instance's variables and secrets": () =>
    groups(
      1,
      (kib) => [{ size: 1, env: variablesOfSize(kib * 1024) }],
      (world) => Math.round(JSON.stringify(variablesIn(world)).length / 1024),
    ),
  Addresses: () =>
    groups(
      30,
      (count) => range(0, count).map((n) => ({ size: 1, env: { OSP_SELF: { address: `g${n - 1}` } } })),
      ({ state }) => state.addresses.size,
    ),
};

export const SCRIPTED_GROUP_LIMIT: LimitCase = () => {
  const world = new LargeWorld(300);
  return {
    count: () => runningIn(world),
    growTo: (size) =>
      world.state.scalingGroups.size === 0
        ? createScripted(world, size)
        : act(world, { what: "resize", wish: exactSize(size) }),
    async use() {
      await updateScripted(world);
      await updateScripted(world, { rolling: true });
      await act(world, { what: "check" });
      await drainOne(world);
    },
    clear: () => act(world, { what: "delete", isForced: false }),
  };
};
