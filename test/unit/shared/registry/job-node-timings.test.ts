import { beforeEach, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { JOB_PART_REASON_CHARS_MAX, JOB_PARTS_MAX } from "#shared/registry/limits.ts";
import { nodeWaitsOf } from "#shared/registry/queries/group-node-wait-times.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { JobStep } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const SINCE = 1000;
const NOW = epochMs(9000);

let state: RegistryState;
beforeEach(() => {
  state = emptyState();
  for (const n of [1, 2]) state.members.set(`p${n}`, { name: `h${n}` } as Member);
  state.scalingGroups.set("c", { id: "c", action: "now" } as ScalingGroup);
});

function node(id: string, more: Partial<GroupNode>, instance: Partial<Instance> = {}): void {
  const own = { id, name: `node-${id}`, cluster: "c", action: "now", instance: `i-${id}`, initAt: SINCE };
  const healthy = { work: null, status: "active", reason: "", updatedAt: epochMs(2000) };
  state.groupNodes.set(id, { ...own, ...healthy, ...more } as GroupNode);
  const place = { host: "p1", former: null, next: null, createdAt: epochMs(SINCE) };
  state.instances.set(`i-${id}`, { ...place, ...instance } as Instance);
}

function parts(topic: string, id: string) {
  const step = { do: "until", conditions: [{ topic, id, is: { field: "working", in: [0] } }] };
  return nodeWaitsOf(state, step as unknown as JobStep, { since: SINCE, at: NOW });
}

test("lists failed nodes first, then the slowest, omitting other actions and earlier steps", () => {
  node("quick", {});
  node("slow", { updatedAt: epochMs(8000) }, { host: "p2", former: "p1" });
  node("bad", { status: "error", reason: "x".repeat(2000), updatedAt: epochMs(3000) });
  node("late", { work: "create", status: "creating", reason: "Creation in progress", updatedAt: null });
  node("other", { action: "before" });
  node("earlier", { updatedAt: epochMs(SINCE - 1) });
  const refusal = (reason: string) => ({ kind: "elastic_refused", facts: { reason } });
  expect(parts("elasticClusters", "c")).toEqual([
    { do: "node", on: "node-late", host: "h1", error: refusal("Creation in progress"), overAt: NOW },
    {
      do: "node",
      on: "node-bad",
      host: "h1",
      error: refusal("x".repeat(JOB_PART_REASON_CHARS_MAX)),
      overAt: 3000,
    },
    { do: "node", on: "node-slow", host: "h2", former: "h1", overAt: 8000 },
    { do: "node", on: "node-quick", host: "h1", overAt: 2000 },
  ]);
});

test("caps the node list, supports a single node and is empty for other steps", () => {
  for (let n = 0; n < 50; n += 1) node(`n${n}`, { updatedAt: epochMs(2000 + n) });
  expect(parts("elasticClusters", "c").map(({ on }) => on)).toEqual(
    Array.from({ length: JOB_PARTS_MAX }, (_, n) => `node-n${49 - n}`),
  );
  expect(parts("elasticNodes", "n7")).toMatchObject([{ on: "node-n7", overAt: 2007 }]);
  expect(parts("instances", "i-n7")).toEqual([]);
  expect(nodeWaitsOf(state, { do: "pause", ms: 1 }, { since: SINCE, at: NOW })).toEqual([]);
});
