import { expect, test } from "vitest";

import { balancerHostsOf, resolveVipAddress } from "#shared/scaling-groups/balancer-backends.ts";
import { balancerOfferOf, type BalancerOffer } from "#shared/scaling-groups/balancer-hosts.ts";
import { settingLosses } from "#shared/planner/setting-losses.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

const HOST = {
  setting: null,
  hasHaproxy: true,
  allowsImages: true,
  apiAddresses: ["0.0.0.0", "::"],
  address: "10.0.0.1",
};

test.each<[Partial<Parameters<typeof balancerOfferOf>[0]>, BalancerOffer]>([
  [{}, { defaultBalancer: "0.0.0.0" }],
  [{ address: "fd00::1" }, { defaultBalancer: "::" }],
  [{ apiAddresses: ["127.0.0.1", "10.0.0.1"] }, { defaultBalancer: "10.0.0.1" }],
  [{ apiAddresses: ["127.0.0.2"] }, { defaultBalancer: "127.0.0.2" }],
  [{ allowsImages: false }, {}],
  [{ hasHaproxy: false }, {}],
  [{ setting: "off" }, {}],
  [{ setting: "10.0.0.9", allowsImages: false }, { balancer: "10.0.0.9" }],
  [{ setting: "10.0.0.9", hasHaproxy: false }, {}],
])("a host with %j offers %j", (host, offer) => {
  expect(balancerOfferOf({ ...HOST, ...host })).toEqual(offer);
});

const TYPE = "senlin.policy.loadbalance-1.0";
const POLICY = { type: TYPE, spec: { type: "", version: "", properties: {} } };
const BY_DEFAULT = makeHostView({ defaultBalancer: "10.0.0.1" });
const BY_SETTING = makeHostView({ balancer: "10.0.0.2" });

function reattach(log: RegistryLog): void {
  log.must({ type: "elasticcluster.detach", id: "farm", policy: "policy" });
  const vip = resolveVipAddress(clusterViewOf(log, [BY_DEFAULT, BY_SETTING]), { id: "farm" }, POLICY);
  if (typeof vip === "string") throw new Error(vip);
  log.must({
    type: "elasticcluster.attach",
    id: "farm",
    binding: "c",
    policy: "policy",
    enabled: true,
    ...vip,
  });
}

function hostsOf(log: RegistryLog): readonly string[] {
  const view = clusterViewOf(log, [BY_DEFAULT, BY_SETTING]);
  return [...log.state.scalingGroups.values()].flatMap((cluster) => balancerHostsOf(view, cluster));
}

test("a load balancer without default hosts keeps its hosts through changes, until it is added again", () => {
  const log = withScalingGroup(TYPE);
  expect(hostsOf(log)).toEqual(["peer-2"]);
  const change = () =>
    resolveVipAddress(clusterViewOf(log, [BY_DEFAULT, BY_SETTING]), { id: "farm" }, POLICY);
  expect(change()).toEqual({ address: "10.0.0.2" });
  reattach(log);
  expect(hostsOf(log)).toEqual(["peer-1", "peer-2"]);
  expect(change()).toEqual({ address: "10.0.0.1", usesDefaultHosts: true });
});

test("the refusal names the remedy", () => {
  const log = withScalingGroup(TYPE);
  const refusal = () =>
    resolveVipAddress(clusterViewOf(log, [makeHostView(), makeHostView()]), { id: "farm" }, POLICY);
  expect(refusal()).toContain("install haproxy and set balancer_listen");
  reattach(log);
  expect(refusal()).toContain("install haproxy on a host that allows images (/etc/muster/allow-images)");
});

test.each([
  [false, null, "off", false],
  [false, "0.0.0.0", "off", true],
  [false, "0.0.0.0", null, true],
  [true, null, "off", true],
  [true, null, "10.0.0.1", true],
  [true, null, "0.0.0.0", false],
  [true, "off", null, false],
])("default hosts %s: balancer_listen from %s to %s loses clients: %s", (isDefault, from, to, isLoss) => {
  const log = withScalingGroup(TYPE);
  if (isDefault) reattach(log);
  const set = (value: string | null) =>
    log.must({ type: "settings.change", changes: [{ scope: "cluster", key: "balancer_listen", value }] });
  if (from !== null) set(from);
  const before = decodeState(encodeState(log.state));
  set(to);
  expect(settingLosses(before, log.state, () => false).length > 0).toBe(isLoss);
});
