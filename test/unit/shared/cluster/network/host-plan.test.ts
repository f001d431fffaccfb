import { isDeepStrictEqual } from "node:util";

import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import { withAttachment } from "#shared/cluster/network/attachments.ts";
import { endedFlowsOf, planNetwork, type NetworkFacts } from "#shared/cluster/network/host-plan.ts";
import { rangesOf } from "#shared/cluster/network/port-ranges.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { blockOf, chooseRange } from "#shared/model/network-range.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import {
  clusterViewOf,
  makeHostView,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";
import { LargeNetwork } from "#test/support/instances/large-network.ts";
import { keyOf, networkFactsOf, registerNetworks } from "#test/support/instances/network-facts.ts";
import { withScalingGroup } from "#test/support/instances/scaling-group.ts";
import { makeMember, type RegistryLog } from "#test/support/registry-log.ts";

const plannedOn = (view: ClusterView, facts: Partial<NetworkFacts> = {}) =>
  planNetwork(view, networkFactsOf(view.registry.members.get("peer-1") as Member, facts));
const planOf = (log: RegistryLog, facts: Partial<NetworkFacts> = {}) =>
  plannedOn(clusterViewOf(log, []), facts).plan;

function addInstance({ state }: RegistryLog, n: number, fields: Partial<Instance>): void {
  const instance = { ...makeInstanceSpec(n), host: null, next: null, former: null, createdAt: n, ...fields };
  state.instances.set(instance.uuid, instance as unknown as Instance);
}

describe("the tunnel", () => {
  const linksOf = (log: RegistryLog, facts: Partial<NetworkFacts> = {}) => {
    const { tunnel, admitted } = planOf(log, facts);
    return {
      routed: tunnel?.peers.filter(({ isRouted }) => isRouted).map(({ address }) => address) ?? [],
      admitted,
    };
  };

  test("is the only way between new hosts, also before a key is known", () => {
    const log = withHosts(2);
    expect(linksOf(log)).toEqual({ routed: [], admitted: [] });
    registerNetworks(log);
    expect(linksOf(log)).toEqual({ routed: ["10.0.0.2"], admitted: [] });
  });

  test("takes the traffic of hosts that have talked directly only after a probe, but a later host's at once", () => {
    const log = withHosts(2);
    registerNetworks(log, [2]);
    expect(linksOf(log)).toEqual({ routed: [], admitted: ["10.0.0.2"] });
    registerNetworks(log);
    log.must({ type: "member.add", member: makeMember(3) });
    registerNetworks(log);
    expect(planOf(log).tunnel?.peers).toHaveLength(2);
    expect(linksOf(log)).toEqual({ routed: ["10.0.0.3"], admitted: ["10.0.0.2"] });
    expect(linksOf(log, { proven: [keyOf(2)] })).toEqual({ routed: ["10.0.0.2", "10.0.0.3"], admitted: [] });
  });

  test("waits for the raise of an upgraded cluster", () => {
    const log = withHosts(2);
    log.state.level = 6;
    expect(linksOf(log)).toEqual({ routed: [], admitted: ["10.0.0.2"] });
  });

  test("forgets a removed host, follows an address, and prefers the live owner of one", () => {
    const log = withHosts(4);
    registerNetworks(log);
    log.must({ type: "member.remove", peer: "peer-2" });
    log.must({ type: "member.set_failed", peer: "peer-4", failed: true });
    log.must({ type: "member.configure", peer: "peer-3", addr: "10.0.0.4" });
    expect(planOf(log, { narrow: [keyOf(3)] }).tunnel?.peers).toEqual([
      { key: keyOf(3), address: "10.0.0.4", port: 9445, subnet: "10.208.24.0/22", isRouted: true, mtu: 1200 },
    ]);
  });

  test("carries the databases' proxy ports and Sentinel's", () => {
    const log = withReplicaSet(["a", "b"], { set: { port: 10_000, private_port: true } });
    registerNetworks(log);
    expect(planOf(log, { discoveryPorts: [26_379] }).tunnel?.ports).toEqual(
      expect.arrayContaining([
        [10_000, 10_000],
        [26_379, 26_379],
      ]),
    );
  });

  test("carries declared replicas and fixed ports too, and no replica if databases are direct", () => {
    const log = withHosts(2);
    registerNetworks(log);
    log.state.nodes.set("declared", { uri: "10.0.0.1:3301" } as RegisteredNode);
    addInstance(log, 1, { host: "peer-2", params: { port: "8080" } });
    expect(planOf(log).tunnel?.ports).toEqual([
      [3301, 3301],
      [8080, 8080],
      [15_000, 20_099],
      [31_000, 31_999],
    ]);
    expect(planOf(log, { hasDirectDatabases: true })).toMatchObject({
      tunnel: {
        ports: [
          [8080, 8080],
          [15_000, 19_999],
          [31_000, 31_999],
        ],
      },
      directPorts: [
        [3301, 3301],
        [20_000, 20_099],
      ],
    });
  });
});

describe("a host's subnet", () => {
  test("is in the range of the first host, unless the setting names another", () => {
    const log = withHosts(2);
    const register = (peer: string, range: string, isConfigured = false) => {
      log.must({ type: "member.set_network", peer, range, isConfigured });
      return log.state.members.get(peer)?.network?.subnet;
    };
    expect([register("peer-2", "10.176.0.0/12"), register("peer-1", "10.208.0.0/12")]).toEqual([
      "10.176.20.0/22",
      "10.176.16.0/22",
    ]);
    expect(register("peer-1", "172.16.0.0/12", true)).toBe("172.16.16.0/22");
  });

  test("is its own although its uid has wrapped around", () => {
    const log = withHosts(1);
    log.state.nextUid = 1021;
    log.must({ type: "member.add", member: makeMember(2) });
    registerNetworks(log);
    expect(planOf(log).subnets).toEqual(["10.208.16.0/22", "10.208.20.0/22"]);
  });

  test.each([
    [["192.168.0.0/24"], "10.208.0.0/12"],
    [["10.210.3.0/24"], "10.176.0.0/12"],
    [["10.0.0.0/8"], "172.16.0.0/12"],
  ])("avoids the routes %j", (routes, range) => {
    expect(chooseRange(routes.map(blockOf))).toBe(range);
  });
});

describe("the admitted sources", () => {
  test("are the guests, the listed networks, and all addresses of hosts without a tunnel", () => {
    const log = withHosts(3);
    registerNetworks(log, [2]);
    const second = log.state.members.get("peer-2") as Member;
    const mesh = ["/ip6/2001:DB8:0::3/tcp/9444", "/dns/three/tcp/9444", "/ip4/127.0.0.1/tcp/9444"];
    log.state.members.set("peer-2", { ...second, external_addrs: ["203.0.113.3"], mesh_addrs: mesh });
    const nics = makeInstanceSpec(1).nics.map((nic) => ({
      ...nic,
      link: "br0",
      mac: "aa:00:00:00:00:01",
      ip: "192.168.5.9",
    })) as Instance["nics"];
    addInstance(log, 1, { kind: "vm", nics });
    const facts = makeFacts();
    const report = {
      facts: {
        ...facts,
        static: { ...facts.static, addresses: [{ address: "198.51.100.2" } as HostAddress] },
      },
    };
    const { plan, addresses } = plannedOn(clusterViewOf(log, [undefined, { liveness: "alive", report }]), {
      networks: ["10.8.0.0/24"],
    });
    expect(plan.admitted).toEqual([
      "10.0.0.2",
      "10.8.0.0/24",
      "192.168.5.9",
      "198.51.100.2",
      "2001:db8::3",
      "203.0.113.3",
    ]);
    expect(planOf(log, { addresses }).admitted).toContain("198.51.100.2");
  });

  test("include a guest without a fixed IP address only at the ports that it names", () => {
    const log = withHosts(1);
    addInstance(log, 1, { name: "api" });
    log.state.addresses.set("api", { port: 14_001 } as never);
    for (const [n, ip] of [
      [2, null],
      [3, "192.168.5.9"],
    ] as const) {
      const nics = makeInstanceSpec(n).nics.map((nic) => ({
        ...nic,
        link: "br0",
        mac: `aa:00:00:00:00:0${n}`,
        ip,
      }));
      addInstance(log, n, { kind: "vm", nics, env: { API: { address: "api" } } });
    }
    expect(planOf(log).guests).toEqual([{ mac: "aa:00:00:00:00:02", port: 14_001 }]);
  });
});

describe("the private ports", () => {
  test("are the instances', the replicas', the next replicas' and Sentinel's", () => {
    const log = withHosts(1);
    for (const port of [3301, 20_000, 20_500])
      log.state.nodes.set(`n${port}`, { uri: `10.0.0.1:${port}` } as RegisteredNode);
    expect(planOf(log, { discoveryPorts: [26_379] }).privatePorts).toEqual([
      [15_000, 20_100],
      [20_500, 20_500],
      [26_379, 26_379],
    ]);
  });

  test("include a private proxy port, unless the host's settings publish it", () => {
    const log = withReplicaSet(["a"], { set: { port: 10_000, private_port: true } });
    expect(planOf(log).privatePorts[0]).toEqual([10_000, 10_000]);
    expect(planOf(log, { hasPrivateProxyPorts: false }).privatePorts).toEqual([[15_000, 20_099]]);
  });

  test("exclude what is published on this host, and other programs' listeners", () => {
    const log = withReplicaSet(["a"], { set: { port: 16_000, read_port: 16_001 } });
    addInstance(log, 1, { host: "peer-1", params: { port: "15001" } });
    addInstance(log, 2, { host: "peer-2", params: { port: "15002" } });
    expect(planOf(log, { openPorts: [9443, 20_099] }).privatePorts).toEqual([
      [15_000, 15_000],
      [15_002, 15_999],
      [16_002, 20_098],
    ]);
  });

  test("form ranges that cover exactly their ports", () => {
    const port = fc.integer({ min: 1, max: 40 });
    const spans = fc.array(fc.tuple(port, fc.nat(6)).map(([first, more]) => ({ first, last: first + more })));
    const portsIn = (ranges: readonly (readonly [number, number])[]): number[] =>
      ranges.flatMap(([first, last]) => Array.from({ length: last - first + 1 }, (_, step) => first + step));
    const property = fc.property(spans, fc.array(port), (included, excluded) => {
      const expected = new Set(portsIn(included.map(({ first, last }) => [first, last]))).difference(
        new Set(excluded),
      );
      expect(portsIn(rangesOf(included, excluded))).toEqual([...expected].toSorted((a, b) => a - b));
    });
    fc.assert(property, { seed: 1 });
  });
});

describe("a name", () => {
  const ADDRESS = "10.208.20.7";
  const attachments = withAttachment({}, "10.208.16.0/22", { uuid: "i-1", ports: [], uses: ["db"] });
  const UP = {
    uuid: "i-2",
    state: "up",
    memory: 0,
    vcpus: 1,
    why: "",
    port: 15_000,
    address: ADDRESS,
  } as const;

  /** The first host has a container that uses `db`, which is on the second. */
  function plannedWith(
    db: Partial<Instance>,
    report: InstanceReport | null,
    facts: Partial<NetworkFacts> = {},
    without: number[] = [],
  ) {
    const log = withHosts(2);
    registerNetworks(log, without);
    log.state.addresses.set("db", { name: "db", port: 31_000 });
    addInstance(log, 1, { kind: "container", host: "peer-1", uses: ["db"] });
    addInstance(log, 2, { kind: "container", host: "peer-2", name: "db", ...db });
    const views = [undefined, report === null ? undefined : makeHostView({ instances: [report] })];
    return plannedOn(clusterViewOf(log, views), { attachments, ...facts });
  }
  const proxied = (ports: number[] | null) => ({
    proxy: { ports, address: "10.0.0.1", port: 31_000 },
    backends: [],
  });
  const { address: _address, ...withoutAddress } = UP;

  test.each<[string, Partial<Instance>, InstanceReport, object]>([
    [
      "a container's address, at all ports",
      { container_port: 3306 },
      UP,
      { proxy: null, backends: [ADDRESS] },
    ],
    ["the same without a declared port", {}, UP, { proxy: null, backends: [ADDRESS] }],
    ["a program's PORT", { kind: "process" }, withoutAddress, proxied(null)],
    [
      "the declared ports of a container without an address",
      { container_port: [22, 80] },
      withoutAddress,
      proxied([22, 80]),
    ],
    ["no stopped container", { container_port: 3306 }, { ...UP, state: "down" }, proxied([3306])],
  ])("leads to %s", (_what, db, report, service) => {
    expect(plannedWith(db, report).plan.services).toMatchObject([service]);
  });

  test.each<[Partial<Instance>, object]>([
    [{ wanted: "up" }, { proxy: null, backends: [], isAwaited: true }],
    [
      { wanted: "up", container_port: 3306 },
      { ...proxied([3306]), isAwaited: true },
    ],
    [{ wanted: "down" }, proxied(null)],
  ])("makes connections wait for a container that stops only if it will start again: %j", (db, service) => {
    const { services } = plannedWith(db, { ...UP, state: "stopping" }).plan;
    expect(services).toEqual([{ address: expect.any(String), ...service }]);
  });

  test("leads through the load balancer to a host without a tunnel", () => {
    expect(plannedWith({ container_port: 3306 }, UP, {}, [2]).plan.services).toMatchObject([proxied([3306])]);
  });

  test("keeps its containers while their host has not reported, and ends their flows when they go", () => {
    const { plan, known } = plannedWith({}, UP);
    expect(plannedWith({}, null, { known }).plan).toEqual(plan);
    const stopped = plannedWith({}, { ...UP, state: "down" }, { known }).plan;
    expect([endedFlowsOf(plan, stopped, () => false), endedFlowsOf(plan, stopped, () => true)]).toEqual([
      { pending: [ADDRESS], all: [] },
      { pending: [ADDRESS], all: [ADDRESS] },
    ]);
  });

  test("is published by every host, except over another program's listener", () => {
    const publish = ["2222:22", "127.0.0.1:53:5353/UDP"];
    const udp = { protocol: "udp", port: 53, to: 5353, isLoopback: true, backends: [ADDRESS] };
    expect(plannedWith({ publish }, UP).plan.published).toEqual([
      { protocol: "tcp", port: 2222, to: 22, isLoopback: false, backends: [ADDRESS] },
      udp,
    ]);
    const publishedBeside = (...listeningPorts: string[]) =>
      plannedWith({ publish }, UP, { listeningPorts }).plan.published;
    expect([publishedBeside("53/tcp", "2222/tcp"), publishedBeside("53/udp", "2222/tcp")]).toEqual([
      [udp],
      [],
    ]);
  });
});

describe("a group's name", () => {
  const [NEAR, FAR] = ["10.208.16.7", "10.208.20.7"];
  const attachments = withAttachment({}, "10.208.16.0/22", { uuid: "i-1", ports: [], uses: ["farm"] });

  /** The group has a container on each of two hosts. */
  function planWith({ isHttp = false, isFarSilent = false, isFarGone = false } = {}) {
    const log = withScalingGroup("senlin.policy.loadbalance-1.3", {
      pool: { protocol: isHttp ? "HTTP" : "TCP" },
      vip: { protocol_port: 8080 },
    });
    registerNetworks(log);
    const { state } = log;
    state.addresses.set("farm", { name: "farm", port: 31_000 });
    state.scalingGroups.set("farm", { ...state.scalingGroups.get("farm"), desiredState: {} } as ScalingGroup);
    const [near, far] = nodesOfCluster(state, "farm").map(({ instance: uuid, port }, at) => {
      const fields = { kind: "container", container_port: [80, 22], host: `peer-${at + 1}` };
      state.instances.set(uuid, { ...state.instances.get(uuid), ...fields } as Instance);
      const report = { uuid, state: "up", memory: 0, vcpus: 1, why: "", port: port ?? 0 } as const;
      return makeHostView({ instances: [{ ...report, address: at === 0 ? NEAR : FAR }] });
    });
    const [, second] = nodesOfCluster(state, "farm");
    if (isFarGone && second) state.groupNodes.set(second.id, { ...second, status: "error" });
    return plannedOn(
      clusterViewOf(log, [near, far && { ...far, liveness: isFarSilent ? "dead" : "alive" }]),
      { attachments },
    ).plan;
  }

  test("leads straight to its containers, except for HTTP that is balanced per request", () => {
    expect(planWith().services).toMatchObject([{ proxy: null, backends: [NEAR, FAR] }]);
    expect(planWith({ isHttp: true }).services).toMatchObject([
      { proxy: { ports: [80] }, backends: [NEAR, FAR] },
    ]);
  });

  test("avoids a silent host, whose connections end only once its container counts as failed", () => {
    const [before, silent] = [planWith(), planWith({ isFarSilent: true })];
    expect(silent.services).toMatchObject([{ proxy: { ports: [22, 80] }, backends: [NEAR] }]);
    expect(endedFlowsOf(before, silent, () => true)).toEqual({ pending: [FAR], all: [] });
    const failed = planWith({ isFarSilent: true, isFarGone: true });
    expect(endedFlowsOf(silent, failed, () => true)).toEqual({ pending: [], all: [FAR] });
  });
});

test("a host's containers and names have addresses of their own, and a stopped container yields its port", () => {
  const ports = [{ port: 8080, to: 80, isPrivate: false }];
  let attachments = {} as ReturnType<typeof withAttachment>;
  for (let n = 0; n < 200; n += 1)
    attachments = withAttachment(attachments, "10.208.16.0/22", {
      uuid: `i-${n}`,
      ports,
      uses: [`s${n}`, "db"],
    });
  const all = Object.values(attachments);
  expect(new Set(all.map(({ address }) => address)).size).toBe(200);
  expect(new Set(all.flatMap(({ services }) => Object.values(services))).size).toBe(201);
  expect(all.flatMap((one) => one.ports)).toEqual(ports);
});

test("a release changes the plans only of its own host and of its callers' hosts", () => {
  const network = new LargeNetwork(20, 100);
  const plans = () => Array.from({ length: 20 }, (_, at) => network.planOf(at));
  const before = plans();
  network.start(10, "next");
  expect(plans().flatMap((plan, at) => (isDeepStrictEqual(plan, before[at]) ? [] : at))).toEqual([
    5, 6, 7, 8, 9, 10,
  ]);
  expect(before[10]?.containers[0]?.callers).toHaveLength(5);
});
