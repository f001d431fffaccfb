import { describe, expect, test } from "vitest";

import { Prng } from "#shared/lib/prng.ts";
import { epochMs } from "#shared/lib/time.ts";
import { batchesOf } from "#shared/scaling-groups/update-batches.ts";
import { distributeByWeight } from "#shared/scaling-groups/zone-distribution.ts";
import {
  planNewInstances,
  planReplacementInstances,
} from "#shared/scaling-groups/plans/new-node-instances.ts";
import { selectNodesToRemove } from "#shared/scaling-groups/scale-in-selection.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import { makeHostView, clusterViewOf, withHosts } from "#test/support/instances/instance-builders.ts";

/** Returns the `n`th group node, created `n` seconds after the epoch. */
function node(n: number, more: Partial<GroupNode> = {}): GroupNode {
  return {
    id: `n${n}`,
    name: `n${n}`,
    cluster: "c",
    index: n,
    role: "",
    profile: "p",
    instance: `i${n}`,
    lives: 1,
    region: null,
    zone: null,
    port: null,
    leaving: null,
    status: "active",
    reason: "",
    work: null,
    operation: null,
    action: "a",
    metadata: {},
    tainted: false,
    by: "me",
    initAt: epochMs(n * 1000),
    createdAt: epochMs(n * 1000),
    updatedAt: null,
    ...more,
  };
}

describe("weighted distribution across zones", () => {
  const zones = [
    { name: "a", weight: 100 },
    { name: "b", weight: 300 },
  ];
  test.each([
    [{}, 4, { b: 3, a: 1 }],
    [{ a: 2 }, 2, { b: 2 }],
    [{ a: 2, b: 6 }, -4, { a: 1, b: 3 }],
    [{ a: 1, b: 3 }, -1, { a: 1 }],
    [{ a: 0, b: 4 }, -2, { b: 2 }],
  ])("%o and %i more: %o", (current, count, plan) => {
    const found = distributeByWeight(zones, new Map(Object.entries(current)), count);
    expect(found === null ? null : Object.fromEntries(found)).toEqual(plan);
  });

  test("respects zone caps", () => {
    const capped = [
      { name: "a", weight: 100 },
      { name: "b", weight: 300, cap: 2 },
    ];
    expect(distributeByWeight(capped, new Map(), 4)).toBeNull();
    expect(distributeByWeight(capped, new Map([["a", 1]]), 2)).toEqual(new Map([["b", 2]]));
  });

  test("returns no plan when all weights are zero", () => {
    expect(distributeByWeight([{ name: "a", weight: 0 }], new Map(), 1)).toBeNull();
  });
});

describe("scale-in selection", () => {
  const profiles = new Map();
  const nodes = [node(1), node(2), node(3, { status: "error" }), node(4, { tainted: true }), node(5)];
  const random = new Prng(1);
  test.each([
    ["OLDEST_FIRST", ["n3", "n4", "n1"]],
    ["YOUNGEST_FIRST", ["n4", "n3", "n5"]],
  ] as const)("picks failed and tainted nodes, then by %s", (criteria, ids) => {
    const victims = selectNodesToRemove({ profiles }, nodes, 3, {
      criteria,
      policies: { regions: null, zones: null },
      random,
    });
    expect(victims.map(({ id }) => id)).toEqual(ids);
  });

  test("picks nodes from over-represented zones", () => {
    const zones = [
      { name: "a", weight: 1 },
      { name: "b", weight: 1 },
    ];
    const placed = [1, 2, 3, 4].map((n) => node(n, { zone: n === 1 ? "a" : "b" }));
    const spec = { criteria: "OLDEST_FIRST", policies: { regions: null, zones }, random } as const;
    expect(selectNodesToRemove({ profiles }, placed, 2, spec).map(({ id }) => id)).toEqual(["n2", "n3"]);
  });
});

describe("regions are node groups with a tag", () => {
  const log = withHosts(4);
  const groups = [
    ["e1", "region:east", "peer-1"],
    ["e2", "region:east", "peer-2"],
    ["w1", "region:west", "peer-3"],
  ] as const;
  for (const [name, tag, peer] of groups) {
    log.must({ type: "group.create", uuid: name, name, tags: [tag] });
    log.must({ type: "member.configure", peer, group: name });
  }
  const spec = { type: "muster.instance", version: "1.0", properties: { system: "web", memory: 16 } };
  log.must({
    type: "profile.create",
    id: "p",
    name: "p",
    kind: "muster.instance-1.0",
    spec,
    metadata: {},
    by: "a",
  });
  const profile = log.state.profiles.get("p");
  if (profile === undefined) throw new Error("no profile");
  const clusterView = clusterViewOf(
    log,
    [1, 2, 3, 4].map(() => makeHostView()),
  );
  const share = (name: string, weight = 100) => ({ name, weight });

  test.each([
    [[share("east"), share("west")], null, { "peer-1": 1, "peer-2": 1, "peer-3": 2 }],
    [[share("east", 300), share("RegionOne")], null, { "peer-1": 2, "peer-2": 1, "peer-4": 1 }],
    [[share("east"), share("west")], [share("e2"), share("w1")], { "peer-2": 2, "peer-3": 2 }],
  ])("places nodes by regions %o and zones %o", (regions, zones, hosts) => {
    const growth = planNewInstances(clusterView, profile, 4, {
      nodes: [],
      policies: { regions, zones, affinity: null },
    });
    if (typeof growth === "string") throw new Error(growth);
    const found = growth.nodes.map(({ place, count }) => [place.host ?? "none", count] as const);
    expect(Object.fromEntries(found)).toEqual(hosts);
  });

  test("a recreated node stays in its region if that has capacity", () => {
    const hostsOf = (region: string) => {
      const growth = planReplacementInstances(clusterView, profile, [
        node(1, { region }),
        node(2, { region }),
      ]);
      return typeof growth === "string" ? [] : growth.nodes.map(({ place }) => place.host);
    };
    expect(hostsOf("west")).toEqual(["peer-3"]);
    expect(hostsOf("gone")).toHaveLength(2);
  });
});

test.each([
  [5, { minInService: 3, maxSize: -1 }, [2, 2, 1]],
  [5, { minInService: 1, maxSize: 3 }, [3, 2]],
  [3, { minInService: 5, maxSize: -1 }, [2, 1]],
  [0, { minInService: 1, maxSize: 1 }, []],
])("%i nodes are updated by %o in groups of %o", (count, policy, sizes) => {
  const nodes = Array.from({ length: count }, (_, i) => node(i + 1));
  expect(batchesOf(nodes, policy).map((group) => group.length)).toEqual(sizes);
});
