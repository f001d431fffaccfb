import { expect, test } from "vitest";

import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { asPolicies, shortened } from "#shared/manifest/group-shorthand.ts";
import type { DefinedGroup } from "#shared/manifest/group-template.ts";
import { defineScalingGroup, patchedScalingGroup } from "#shared/manifest/scaling-group-spec.ts";
import { DEFAULT_BEHAVIOR } from "#shared/registry/queries/group-behavior.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";

const SHORT = { port: 8080, health: "/health", update: { start_timeout_s: 8 } };
/** What the command line of 0.4.0 sends for the same. */
const LONG = { policies: policiesWith({}, { port: 8080, healthPath: "/health", startTimeout: 8 }) };

function defined(
  spec: ScalingGroupSpec,
  { level = 5, software = 6, before = null, reconciles = level >= 5 }: Options = {},
) {
  const view = clusterViewOf(withHosts(1), [makeHostView()]);
  return defineScalingGroup(view, ["web"], { image: "web", ...spec }, { before, reconciles });
}

interface Options {
  readonly level?: 4 | 5 | 6;
  readonly software?: number;
  readonly before?: DefinedGroup | null;
  readonly reconciles?: boolean;
}

test("both forms mean the same, and neither changes a group that is stored in the other", () => {
  const [short, long] = [defined(SHORT), defined(LONG)];
  expect([shortened(long), asPolicies(shortened(short))]).toEqual([shortened(short), long]);
  expect([defined(SHORT, { before: long }), defined(LONG, { before: short })]).toEqual([long, short]);
});

test("a policy that says more than the short form stays a policy, and `port` changes only its port", () => {
  const properties = { vip: { protocol_port: 80, connection_limit: 7 } };
  const policies = { lb: { type: "senlin.policy.loadbalance", version: "1.3", properties } };
  expect(shortened(defined({ policies, port: 81 }))).toMatchObject({
    policies: { lb: { properties: { vip: { protocol_port: 81, connection_limit: 7 } } } },
  });
});

test("a group that is not reconciled takes what a policy can express, and names the rest", () => {
  expect(defined(SHORT, { level: 4 })).toEqual(defined({ ...LONG, vcpus: 1 }));
  expect(() => defined({ health: "/up" }, { level: 4 })).toThrow(/health checks without a port/);
  expect(() => defined({ update: { batch: 2 } }, { reconciles: false })).toThrow(
    /web\/update.*Senlin's actions/,
  );
});

test("other behavior than a group has needs rules level 6, and a reconciled group", () => {
  expect(defined(DEFAULT_BEHAVIOR)).toEqual(defined({}));
  expect(() => defined({ restart: "on-failure" })).toThrow(/restart: on-failure/);
  expect(() => defined({ auto_replace: false })).toThrow(/auto_replace: false/);
  expect(() => defined({ restart: "always" }, { level: 6, reconciles: false })).toThrow(
    /web\/restart.*must be on-failure/,
  );
});

test("`exclusive` stays through a partial change, and is the default for Senlin's clusters", () => {
  expect(patchedScalingGroup(defined({ exclusive: true }), { vcpus: 2 })).toMatchObject({ exclusive: true });
  expect([defined({ exclusive: false }), defined({ exclusive: true }, { reconciles: false })]).toEqual([
    defined({}),
    defined({}),
  ]);
});

test.each<[string, ScalingGroupSpec, object]>([
  ["keeps the other fields", { memory: "64M" }, SHORT],
  ["merges `update`", { update: { batch: 2 } }, { ...SHORT, update: { start_timeout_s: 8, batch: 2 } }],
  ["takes the policies as the older command line returns them", { policies: defined(SHORT).policies }, SHORT],
  [
    "takes a health path from the older command line",
    { policies: policiesWith(defined(SHORT).policies, { healthPath: "/up" }) },
    { ...SHORT, health: "/up" },
  ],
])("a partial change %s", (_name, patch, expected) => {
  const before = defined(SHORT);
  const { max: _unlimited, ...spec } = patchedScalingGroup(before, patch) as ScalingGroupSpec;
  expect(shortened(defined(spec, { before }))).toMatchObject(expected);
});
