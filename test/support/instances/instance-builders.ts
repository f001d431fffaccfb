import type { Driver, Drivers } from "#agent/instances/drivers/driver-interface.ts";
import type { NewInstance } from "#shared/instances/operation-plans.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { InstanceKind, type HostInstances } from "#shared/model/instance-reports.ts";
import { makeFacts } from "#test/support/host-facts-builder.ts";
import { makeCluster, makeMember, RegistryLog } from "#test/support/registry-log.ts";

const MIB = 1024 * 1024;
type MemberView = ReturnType<ClusterView["membership"]["view"]>;

/** Builds an instance creation request. `n` makes the uuid and name unique. */
export function makeInstanceSpec(n: number, more: Partial<NewInstance> = {}): NewInstance {
  const nic = { name: null, mac: null, ip: null, mode: null, link: null, vlan: null, network: null };
  return {
    uuid: `i-${n}`,
    name: `web${n}.example.com`,
    kind: "process",
    system: "web",
    memory: { min: 128, max: 128 },
    vcpus: 1,
    spindles: 1,
    disks: [],
    nics: [{ uuid: `0${n}abcdef-0000`, ...nic }],
    params: {},
    metadata: {},
    disk_template: "diskless",
    auto_balance: true,
    tags: [],
    wanted: "up",
    ...more,
  };
}

export function forAllKinds(driver: Driver): Drivers {
  return Object.fromEntries(InstanceKind.enum.map((kind) => [kind, driver])) as Drivers;
}

/** Builds a registry with `count` members. */
export function withHosts(count: number): RegistryLog {
  const log = new RegistryLog();
  log.must(makeCluster());
  for (let n = 2; n <= count; n += 1) log.must({ type: "member.add", member: makeMember(n) });
  for (let n = 2; n <= count; n += 1) log.must({ type: "member.activate", peer: `peer-${n}` });
  return log;
}

/** Builds the view of a live host that offers the image `web`, 8 GiB of memory and 100 GiB of disk. */
export function makeHostView(
  more: Partial<HostInstances> = {},
  of: { readonly memory?: number } = {},
): MemberView {
  const storage = { kind: "persistent", path: "/", size: 102_400 * MIB, free: 102_400 * MIB } as const;
  const rest = { filesystem: null, device: null, mount_point: null, rotational: null };
  const facts = makeFacts({
    live: { memory_free: (of.memory ?? 8192) * MIB, storage: [{ ...storage, ...rest }] },
  });
  const images = [{ name: "web", kind: "process" as const }];
  const instances = {
    systems: images,
    shared: null,
    limits: "rlimit" as const,
    used: 0,
    instances: [],
    ...more,
  };
  return { liveness: "alive", report: { facts, instances } };
}

/** Builds a cluster view from the hosts' reports, in member order. An omitted host is unknown. */
export function clusterViewOf(
  { state }: RegistryLog,
  hosts: readonly (MemberView | undefined)[],
): ClusterView {
  const view = (peer: string): MemberView =>
    hosts[Number(peer.slice("peer-".length)) - 1] ?? { liveness: "unknown", report: null };
  return { registry: state, membership: { view } };
}
