import { describe, expect, test } from "vitest";

import {
  admissionOf,
  isPublicListener,
  sourcesOf,
  type AdmissionContext,
} from "#shared/cluster/firewall/port-admission.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { clusterViewOf, makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";

const CONTEXT: AdmissionContext = {
  self: "peer-1",
  ownPorts: [],
  hasPrivatePorts: true,
  isCurrent: true,
  before: null,
};

/** `ofSecond` are the addresses that the second host reports. */
function admission(log: RegistryLog, context: Partial<AdmissionContext> = {}, ofSecond?: readonly string[]) {
  const facts = makeFacts();
  const addresses = (ofSecond ?? []).map((address) => ({ address }) as HostAddress);
  const report = { facts: { ...facts, static: { ...facts.static, addresses } } };
  const view = clusterViewOf(log, [undefined, ofSecond && { liveness: "alive", report }]);
  return admissionOf(view, { ...CONTEXT, ...context });
}

function addInstance({ state }: RegistryLog, n: number, fields: Partial<Instance>): void {
  const instance = { ...makeInstanceSpec(n), host: null, next: null, former: null, ...fields };
  state.instances.set(instance.uuid, instance as unknown as Instance);
}

describe("the admitted sources", () => {
  test("are all addresses of the other members, the guests' and the listed networks", () => {
    const log = withHosts(3);
    const third = log.state.members.get("peer-3") as Member;
    const mesh = ["/ip6/2001:DB8:0::3/tcp/9444", "/dns/three/tcp/9444", "/ip4/127.0.0.1/tcp/9444"];
    log.state.members.set("peer-3", { ...third, external_addrs: ["203.0.113.3"], mesh_addrs: mesh });
    const nics = makeInstanceSpec(1).nics.map((nic) => ({ ...nic, ip: "192.168.5.9" })) as Instance["nics"];
    addInstance(log, 1, { kind: "vm", nics });
    expect(sourcesOf(admission(log, {}, ["198.51.100.2"]), ["10.8.0.0/24"])).toEqual([
      "10.0.0.2",
      "10.0.0.3",
      "10.8.0.0/24",
      "192.168.5.9",
      "198.51.100.2",
      "2001:db8::3",
      "203.0.113.3",
    ]);
  });

  test("keep a member's former address until it reports again", () => {
    const log = withHosts(2);
    const before = admission(log, {}, ["198.51.100.2"]);
    expect(sourcesOf(admission(log, { before }), [])).toEqual(["10.0.0.2", "198.51.100.2"]);
    expect(sourcesOf(admission(log, { before }, []), [])).toEqual(["10.0.0.2"]);
  });

  test("lose a member only by a registry that has caught up", () => {
    const before = admission(withHosts(3));
    const log = withHosts(2);
    expect(sourcesOf(admission(log, { before, isCurrent: false }), [])).toEqual(["10.0.0.2", "10.0.0.3"]);
    expect(sourcesOf(admission(log, { before }), [])).toEqual(["10.0.0.2"]);
  });
});

describe("the guarded ports", () => {
  test("are the instances', the replicas' and the next replicas'", () => {
    const log = withHosts(1);
    for (const port of [3301, 20_000, 20_500])
      log.state.nodes.set(`n${port}`, { uri: `10.0.0.1:${port}` } as RegisteredNode);
    const { ports } = admission(log);
    expect(ports).toEqual([
      [15_000, 20_100],
      [20_500, 20_500],
    ]);
    const before = { members: {}, guests: [], ports };
    expect(admission(withHosts(1), { before, isCurrent: false }).ports).toEqual(ports);
  });

  test("include a private proxy port, unless the host's settings publish it", () => {
    const log = withReplicaSet(["a"], { set: { port: 10_000, private_port: true } });
    expect(admission(log).ports[0]).toEqual([10_000, 10_000]);
    expect(admission(log, { hasPrivatePorts: false }).ports).toEqual([[15_000, 20_099]]);
  });

  test("exclude what is published on this host", () => {
    const log = withReplicaSet(["a"], { set: { port: 16_000, read_port: 16_001 } });
    addInstance(log, 1, { host: "peer-1", params: { port: "15001" } });
    addInstance(log, 2, { host: "peer-2", params: { port: "15002" } });
    expect(admission(log, { ownPorts: [9443, 20_099] }).ports).toEqual([
      [15_000, 15_000],
      [15_002, 15_999],
      [16_002, 20_098],
    ]);
  });
});

test.each([
  ["203.0.113.1", ["10.0.0.1", "203.0.113.1"], true],
  ["10.0.0.1", ["10.0.0.1", "203.0.113.1"], false],
  ["0.0.0.0", ["10.0.0.1", "203.0.113.1"], true],
  ["0.0.0.0", ["100.64.0.1", "2001:db8::1"], false],
  ["::", ["100.64.0.1", "2001:db8::1"], true],
])("a listener at %s on a host with %j is public: %s", (address, ofHost, isPublic) => {
  expect(isPublicListener(address, ofHost)).toBe(isPublic);
});
