import { expect, test } from "vitest";

import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { asPolicies, shortened } from "#shared/manifest/group-shorthand.ts";
import type { DefinedGroup } from "#shared/manifest/group-template.ts";
import { defineScalingGroup, patchedScalingGroup } from "#shared/manifest/scaling-group-spec.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";

const SHORT = { port: 8080, health: "/health", update: { start_timeout_s: 8 } };
/** What the command line of 0.4.0 sends for the same. */
const LONG = { policies: policiesWith({}, { port: 8080, healthPath: "/health", startTimeout: 8 }) };

function defined(spec: ScalingGroupSpec, { before = null, reconciles = true }: Options = {}) {
  const view = clusterViewOf(withHosts(1), [makeHostView()]);
  return defineScalingGroup(
    view,
    ["web"],
    { image: "web", ...spec },
    { before, reconciles, cipher: NO_CIPHER },
  );
}

interface Options {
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
  expect(defined(SHORT, { reconciles: false })).toEqual(defined(LONG, { reconciles: false }));
  expect(() => defined({ health: "/up" }, { reconciles: false })).toThrow(/web\/health.*Senlin's actions/);
  expect(() => defined({ update: { batch: 2 } }, { reconciles: false })).toThrow(
    /web\/update.*Senlin's actions/,
  );
});

test("other behavior than a group has needs a reconciled group", () => {
  expect(defined({ exclusive: false, restart: "always", auto_replace: true })).toEqual(defined({}));
  expect(() => defined({ restart: "always" }, { reconciles: false })).toThrow(
    /web\/restart.*must be on-failure/,
  );
});

test("`exclusive` stays through a partial change, and is the default for Senlin's clusters", () => {
  expect(patchedScalingGroup(defined({ exclusive: true }), { vcpus: 2 })).toMatchObject({ exclusive: true });
  expect([defined({ exclusive: false }), defined({ exclusive: true }, { reconciles: false })]).toEqual([
    defined({}),
    defined({}, { reconciles: false }),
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
