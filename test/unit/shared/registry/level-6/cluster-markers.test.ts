import { expect, test } from "vitest";

import { listeningOf } from "#shared/instances/listen-addresses.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { endingDirectWrites } from "#shared/registry/level-6/readers.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { planHaproxy, type HostSettings } from "#shared/scaling-groups/haproxy/host-plan.ts";
import { SET } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView, makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

const DISKS = { disks: [{ uuid: "disk", name: null, size: 1 }], disk_template: "file" as const };
const OFFER = { defaultBalancer: "0.0.0.0" };

function addInstance(log: RegistryLog, n: number, more = {}): string {
  const spec = makeInstanceSpec(n, more);
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  return spec.uuid;
}

function addBalancedGroup(log: RegistryLog, port: number): string {
  const [id, own] = [`00000000-0000-4000-8000-00000000${port}`, { metadata: {}, by: "a" }];
  const sizes = { min_size: 0, max_size: -1, desired_capacity: 0, timeout_s: 60 };
  const spec = { type: "", version: "", properties: { vip: { protocol_port: port } } };
  log.must({ type: "profile.create", id, name: id, kind: "muster.instance-1.0", spec: {}, ...own });
  log.must({ type: "elasticcluster.create", id, name: id, profile: id, config: {}, ...sizes, ...own });
  log.must({ type: "policy.create", id, name: id, kind: "senlin.policy.loadbalance-1.3", spec, by: "a" });
  const binding = { binding: id, policy: id, enabled: true, address: "10.0.0.1" };
  log.must({ type: "elasticcluster.attach", id, ...binding, usesDefaultHosts: true });
  return id;
}

function addRedis(log: RegistryLog, fields: Partial<CommandOf<"replicaset.create">>): void {
  log.must({ type: "zone.create", name: "zone" });
  log.must({ type: "member.update", peer: "peer-1", engines: [{ uuid: "a", name: "a", engine: "redis" }] });
  log.must({ type: "node.register", uuid: "a", zone_id: 1, uri: "a:6379", cfg: {} });
  log.must({ type: "replicaset.create", uuid: SET, nodes: [{ uuid: "a", master: true }], ...fields });
  log.must({ type: "config.apply" });
}

function ipv6PortsOf(log: RegistryLog, ipv6: HostSettings["ipv6"]): number[] {
  const { frontends } = planHaproxy(clusterViewOf(log, [makeHostView(OFFER)]), {
    threads: 1,
    trusted: [],
    ipv6,
    member: log.state.members.get("peer-1") ?? expect.unreachable(),
    offer: OFFER,
    addresses: new Map(),
    sites: [],
    certificates: new Map(),
    thumbprint: null,
  });
  return frontends.flatMap(({ binds }) => binds.flatMap(({ port, isIpv6Only }) => (isIpv6Only ? port : [])));
}

function raiseAndReload(log: RegistryLog): void {
  raiseTo(log, 7);
  expect(decodeState(encodeState(log.state))).toEqual(log.state);
}

test("an instance from level 5 gets private ports and backups, and the raise only marks it as IPv4 only", () => {
  const log = withOlderHosts(1, 5);
  const [old, bare] = [addInstance(log, 1, DISKS), addInstance(log, 2, { wanted: "down" })];
  raiseTo(log, 6);
  log.must({
    type: "instance.change",
    uuid: bare,
    ...DISKS,
    disks: [{ uuid: "later", name: null, size: 1 }],
  });
  const fresh = addInstance(log, 3);
  const before = new Map(log.state.instances);
  const instance = before.get(old) ?? expect.unreachable();
  expect([log.state.cluster, before.get(bare)]).toMatchObject([
    { openPortsUntil: expect.any(Number) as number },
    { hasNewDisks: true },
  ]);
  expect([listeningOf(instance, "10.0.0.1").listenAddress, backupIntervalOf(instance)]).toEqual([
    "10.0.0.1",
    24,
  ]);

  raiseAndReload(log);
  expect(log.state.cluster).not.toHaveProperty("openPortsUntil");
  expect([...log.state.instances.values()]).toEqual(
    [
      { ...instance, isIpv4Only: true },
      { ...before.get(bare), hasNewDisks: undefined, isIpv4Only: true },
      before.get(fresh),
    ].map((one) => ({ ...one, metadata: undefined })),
  );
});

test("the raise opens no port to IPv6, and closes none", () => {
  const log = withOlderHosts(1, 5);
  const old = addBalancedGroup(log, 8005);
  raiseTo(log, 6);
  addBalancedGroup(log, 8006);
  const open = () => (["new", "on", "off"] as const).map((setting) => ipv6PortsOf(log, setting));
  expect(open()).toEqual([[8006], [8005, 8006], []]);

  raiseAndReload(log);
  log.must({ type: "elasticcluster.set", id: old, name: "renamed" });
  addBalancedGroup(log, 8007);
  expect(open()).toEqual([[8006, 8007], [8005, 8006, 8007], []]);
});

test("the exemption of a safe Redis from level 3 ends on request, or with the raise", () => {
  const withExemptRedis = (): RegistryLog => {
    const log = withOlderHosts(1, 3);
    addRedis(log, { promise: "safe", port: 10_000 });
    log.must({ type: "level.raise", to: 5 });
    raiseTo(log, 6);
    expect(log.state.cluster).toMatchObject({ directWriteSets: [SET] });
    return log;
  };
  const [asked, raised] = [withExemptRedis(), withExemptRedis()];
  raiseAndReload(raised);
  expect(raised.state.cluster).not.toHaveProperty("directWriteSets");
  for (const log of [asked, raised])
    log.must({
      type: "database.change",
      uuid: SET,
      ...endingDirectWrites(log.state, { direct_writes: false }),
    });
  expect(asked.state.cluster).toMatchObject({ directWriteSets: [] });
});
