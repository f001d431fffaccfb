import type { MemberId } from "#shared/lib/ids.ts";
import { DISK_TEMPLATES, type DiskTemplate, type InstanceKind } from "#shared/model/instance-reports.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { volumeGroupUsageOf } from "#shared/registry/queries/instance-disks.ts";
import { siblingHostsOf } from "#shared/registry/queries/elastic-clusters.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import {
  hostLoads,
  hasLocalDisks,
  loadOf,
  NO_LOAD,
  assignedHostOf,
  missingReplicaReason,
  type HostLoad,
} from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { utilization, hostCapacityOf, type HostCapacity } from "./host-capacity.ts";
import { liveReportOf, whyUnschedulable, type ClusterView } from "./cluster-view.ts";
import { offerFor, whyWrongArchitecture } from "./image-offers.ts";
import { lacksCpuModel } from "./cpu-selection.ts";
import { fixedPortOf, portUsersOf } from "./fixed-ports.ts";

/** The instance fields that determine where it can be placed. */
export type AllocationRequest = Pick<
  Instance,
  "uuid" | "name" | "kind" | "system" | "memory" | "vcpus" | "spindles" | "disks" | "nics" | "wanted"
> &
  Pick<Instance, "hvparams" | "env" | "container_port" | "cpuModel"> & {
    readonly kind: InstanceKind;
    readonly params?: Instance["params"];
    readonly diskTemplate: DiskTemplate;
  };

export interface PlacementConstraints {
  /** Restricts placement to these hosts. */
  readonly among?: ReadonlySet<MemberId>;
  readonly without?: ReadonlySet<MemberId>;
  /** Soft anti-affinity: prefer a different zone from these hosts, or failing that a different host. */
  readonly spreadFrom?: readonly MemberId[];
  /** Allows an instance size that violates the instance policy. */
  readonly ignorePolicy?: boolean;
  /** The host for a new instance's disk replica. */
  readonly secondary?: MemberId;
  /** Allows placing the instance on a host whose disk replica is behind. */
  readonly evenIfBehind?: boolean;
  /** Allows placing the instance on a host without a disk replica, because the disks will be recreated empty. */
  readonly recreatesDisks?: boolean;
}

export interface Allocation {
  readonly host: Member;
  /** The replica host, for a new instance with mirrored disks. */
  readonly secondary?: Member;
  /** Total memory that the host's instances may use, in MiB. */
  readonly memoryCapacity: number;
  /** Lines for the job log that explain the choice of host. */
  readonly log: readonly string[];
}

/** The result when no host can take an instance. Lists why each was rejected. */
export interface AllocationFailure {
  readonly host: null;
  readonly reasons: readonly string[];
}

interface HostChoice extends PlacementConstraints {
  readonly whyNot?: (peer: MemberId) => string | null;
  readonly hasPortInUse?: (peer: MemberId) => boolean;
}

interface Candidate {
  readonly host: Member;
  readonly capacity: HostCapacity;
  /** The host's placement score. Scores are compared lexicographically, and the lower one wins. */
  readonly score: readonly number[];
  readonly fullness: number;
}

/** A rejection by the instance policy. It is the same for all hosts of a group, so it names none. */
interface PolicyRejection {
  readonly violations: readonly string[];
}

/** The quantities that an instance policy bounds, with their wording in a refusal. */
const POLICY_QUANTITIES = [
  { key: "memory-size", label: "memory", unit: " MiB" },
  { key: "cpu-count", label: "vCPU count", unit: "" },
  { key: "nic-count", label: "NIC count", unit: "" },
  { key: "spindle-use", label: "spindle use", unit: "" },
  { key: "disk-count", label: "disk count", unit: "" },
  { key: "disk-size", label: "disk size", unit: " MiB" },
] as const;

/**
 * Chooses a host for each instance, counting the earlier ones as already placed. Deterministic, so agents with the same
 * view choose the same hosts.
 */
export function allocate(
  view: ClusterView,
  guests: readonly AllocationRequest[],
  specs: PlacementConstraints = {},
): readonly (Allocation | AllocationFailure)[] {
  const loads = new Map(hostLoads(view.registry));
  const near = [...(specs.spreadFrom ?? [])];
  const newPorts = new Set<string>();
  return guests.map((guest) => {
    const known = view.registry.instances.get(guest.uuid);
    const port = fixedPortOf(guest);
    const portUsers = port === null ? null : portUsersOf(view.registry, guest, port);
    const hasPortInUse = (peer: MemberId): boolean =>
      portUsers?.hosts.has(peer) === true || newPorts.has(`${peer} ${port}`);
    // Programs can share a port. So it only lowers a host's score where that may be intended, or is the last resort.
    const needsFreePort = known === undefined && specs.among?.size !== 1 && portUsers?.isShared === false;
    const whyNot = (peer: MemberId): string | null =>
      needsFreePort && hasPortInUse(peer)
        ? `has another instance on port ${port}`
        : known === undefined ||
            specs.recreatesDisks === true ||
            (specs.evenIfBehind === true && known.replica?.host === peer)
          ? null
          : missingReplicaReason(known, peer);
    const without = new Set([...(specs.without ?? []), specs.secondary ?? ""]);
    const spreadFrom = [...near, ...siblingHostsOf(view.registry, guest.uuid)];
    const first = choose(view, guest, { ...specs, without, spreadFrom, whyNot, hasPortInUse }, loads);
    const isPair = known === undefined && DISK_TEMPLATES[guest.diskTemplate].isMirrored;
    const found = isPair && first.host !== null ? withReplicaHost(view, guest, first, specs, loads) : first;
    if (found.host === null) return found;
    const { peer } = found.host;
    loads.set(peer, withGuest(loads.get(peer) ?? NO_LOAD, guest));
    if (port !== null) newPorts.add(`${peer} ${port}`);
    if (guests.length > 1) near.push(peer);
    return found;
  });
}

/** Chooses a new host for an instance's disk replica: one that could run it now, by default in the same node group. */
export function allocateReplica(
  view: ClusterView,
  instance: Instance,
  host: Member,
  constraints: PlacementConstraints,
): Allocation | AllocationFailure {
  const specs = replicaConstraintsOf(view, host, constraints);
  const without = new Set([...specs.without, instance.replica?.host ?? ""]);
  return choose(view, instance, { ...specs, without, ignorePolicy: true }, hostLoads(view.registry));
}

function withReplicaHost(
  view: ClusterView,
  guest: AllocationRequest,
  first: Allocation,
  specs: PlacementConstraints,
  loads: Map<MemberId, HostLoad>,
): Allocation | AllocationFailure {
  const { secondary, ignorePolicy = false } = specs;
  const constraints = { ignorePolicy, ...(secondary !== undefined && { among: new Set([secondary]) }) };
  const second = choose(view, guest, replicaConstraintsOf(view, first.host, constraints), loads);
  if (second.host === null)
    return { host: null, reasons: ["a second host is required for the disk replica", ...second.reasons] };
  const load = loads.get(second.host.peer) ?? NO_LOAD;
  loads.set(second.host.peer, { ...load, disk: load.disk + localDiskMibOf(guest) });
  return {
    ...first,
    secondary: second.host,
    log: [...first.log, `selected ${second.host.name} for the disk replica`],
  };
}

function replicaConstraintsOf({ registry }: ClusterView, host: Member, constraints: PlacementConstraints) {
  const group = groupOf(registry, host);
  const groupMembers = membersByUid(registry).filter((one) => groupOf(registry, one)?.uuid === group?.uuid);
  const among = constraints.among ?? new Set(groupMembers.map(({ peer }) => peer));
  return { ...constraints, among, without: new Set([host.peer]), spreadFrom: [host.peer] };
}

function choose(
  view: ClusterView,
  guest: AllocationRequest,
  specs: HostChoice,
  loads: ReadonlyMap<MemberId, HostLoad>,
): Allocation | AllocationFailure {
  const candidates: Candidate[] = [];
  const reasons = new Map<string, string[]>();
  const violations = new Set<string>();
  const counted = { ...specs, near: countByLocation(view, specs.spreadFrom ?? []) };
  for (const host of membersByUid(view.registry)) {
    if (specs.among?.has(host.peer) === false) continue;
    const load = loads.get(host.peer) ?? NO_LOAD;
    const evaluation = specs.whyNot?.(host.peer) ?? evaluateHost(view, guest, host, load, counted);
    if (typeof evaluation === "string")
      reasons.set(evaluation, [...(reasons.get(evaluation) ?? []), host.name]);
    else if ("violations" in evaluation)
      for (const violation of evaluation.violations) violations.add(violation);
    else candidates.push(evaluation);
  }
  const rejections = [
    ...violations,
    ...[...reasons].map(
      ([reason, names]) => `${formatNames(names)} ${names.length > 1 ? withPluralVerb(reason) : reason}`,
    ),
  ];
  const [best] = candidates.sort(byScore);
  if (best === undefined)
    return { host: null, reasons: rejections.length === 0 ? ["no host matches the request"] : rejections };
  const { host, capacity } = best;
  const percent = Math.round(best.fullness * 100);
  const chosen = `selected ${host.name} for ${guest.name} (eligible hosts: ${candidates.length}); the host will be ${percent} % full`;
  return { host, memoryCapacity: capacity.memory, log: [chosen, ...rejections] };
}

function withPluralVerb(phrase: string): string {
  return phrase
    .replace(/^is /, "are ")
    .replace(/^has /, "have ")
    .replace(/^does /, "do ");
}

/** Scores a host for an instance, or returns why it is unsuitable. A string is a phrase to follow the host's name. */
function evaluateHost(
  view: ClusterView,
  guest: AllocationRequest,
  host: Member,
  load: HostLoad,
  specs: HostChoice & { readonly near: ReturnType<typeof countByLocation> },
): Candidate | PolicyRejection | string {
  if (specs.without?.has(host.peer) === true) return "is excluded from this placement";
  const unfit = whyUnschedulable(view, host);
  if (unfit !== null) return unfit;
  const offer = liveReportOf(view, host.peer)?.instances;
  const offered = offerFor(view.registry, offer, guest);
  if (typeof offered === "string") return offered;
  const mismatch = whyWrongArchitecture(view, host.peer, guest.system);
  if (mismatch !== null) return mismatch;
  const kvm = guest.hvparams?.["kvm_flag"];
  if (offered.emulated && kvm === "enabled") return "has no KVM";
  if (lacksCpuModel(offer ?? {}, guest))
    return `does not have the CPU model ${guest.cpuModel} (set the hvparam cpu_type to an older one)`;
  if (DISK_TEMPLATES[guest.diskTemplate].isShared && !sharesDisks(view, guest, offer?.shared ?? null))
    return "does not have the shared storage directory for the instance's disks";
  const capacity = hostCapacityOf(view, host);
  if (capacity === null) return "is not responding";
  const { inVolumes } = DISK_TEMPLATES[guest.diskTemplate];
  if (inVolumes && capacity.volumes === null)
    return "has no volume group (run `muster config check` there to see why)";
  const group = groupOf(view.registry, host);
  // An explicitly requested host may be in an unallocable group.
  if (group?.allocPolicy === "unallocable" && specs.among === undefined) return "is in an unallocable group";
  const policy = policyOf(view.registry, group);
  const scope = group === undefined ? "this cluster" : `group ${group.name}`;
  const violations = specs.ignorePolicy === true ? [] : policyViolations(policy, guest, scope);
  if (violations.length > 0) return { violations };
  const others = load.instances.filter(({ uuid }) => uuid !== guest.uuid);
  const after = withGuest(
    others.length === load.instances.length ? load : loadOf(others, load.replicas),
    guest,
  );
  if (inVolumes && after.volumes > (capacity.volumes ?? 0))
    return "does not have enough free space in its volume group";
  const short = exhaustedResource(capacity, after, policy);
  if (short !== null) return `does not have enough ${short}`;
  const full = utilization(capacity, after, policy["vcpu-ratio"]);
  const score = [
    Number(specs.hasPortInUse?.(host.peer) ?? false),
    Number(offered.emulated === true && kvm !== "disabled"),
    group?.allocPolicy === "last_resort" ? 1 : 0,
    specs.near.byZone.get(zoneOf(view, host)) ?? 0,
    specs.near.byHost.get(host.peer) ?? 0,
    full,
    host.uid,
  ];
  return { host, capacity, score, fullness: full };
}

/** Returns whether the shared directory with this ID holds the instance's disks, or could if they do not exist yet. */
function sharesDisks(
  { registry, membership }: ClusterView,
  { uuid }: AllocationRequest,
  shared: string | null,
): boolean {
  const known = registry.instances.get(uuid);
  const peer = known?.made === true ? assignedHostOf(known) : null;
  // Read the shared directory ID from the last report of the instance's host, even if it is unresponsive.
  const theirs = peer === null ? null : (membership.view(peer).report?.instances?.shared ?? null);
  return shared !== null && (theirs === null || theirs === shared);
}

function exhaustedResource(capacity: HostCapacity, after: HostLoad, policy: InstancePolicy): string | null {
  if (after.memory > capacity.memory) return "memory";
  if (after.disk > capacity.disk) return "disk space";
  if (after.vcpus > capacity.cores * policy["vcpu-ratio"]) return "CPUs";
  if (after.spindles > capacity.spindles * policy["spindle-ratio"]) return "spindles";
  return null;
}

/** Describes each policy limit that an instance violates. Of several size ranges, uses the one with fewest violations. */
function policyViolations(
  policy: InstancePolicy,
  guest: AllocationRequest,
  scope: string,
): readonly string[] {
  const { diskTemplate, disks } = guest;
  const templates = policy["disk-templates"];
  if (!templates.includes(diskTemplate))
    return [`disk template must be ${templates.join(" or ")} in ${scope}; ${diskTemplate} was requested`];
  const values = {
    "memory-size": [guest.memory.min, guest.memory.max],
    "cpu-count": [guest.vcpus],
    "nic-count": [guest.nics.length],
    "spindle-use": [guest.spindles],
    "disk-count": DISK_TEMPLATES[diskTemplate].hasDisks ? [disks.length] : [],
    "disk-size": disks.map(({ size }) => size),
  };
  const ranges = policy.minmax;
  const where = ranges.length === 1 ? scope : `${scope} (in one of its ${ranges.length} allowed size ranges)`;
  const byRange = ranges.map(({ min, max }) =>
    POLICY_QUANTITIES.flatMap(({ key, label, unit }) => {
      const value = values[key].find((one) => one < min[key] || one > max[key]);
      if (value === undefined) return [];
      const limit = value < min[key] ? `at least ${min[key]}` : `at most ${max[key]}`;
      return [`${label} must be ${limit}${unit} in ${where}; ${value}${unit} was requested`];
    }),
  );
  return byRange.sort((a, b) => a.length - b.length)[0] ?? [];
}

/** Counts how often each host and each zone occurs among `peers`. */
function countByLocation(view: ClusterView, peers: readonly MemberId[]) {
  const [byHost, byZone] = [new Map<MemberId, number>(), new Map<string | null, number>()];
  for (const peer of peers) byHost.set(peer, (byHost.get(peer) ?? 0) + 1);
  for (const [peer, count] of byHost) {
    const member = view.registry.members.get(peer);
    if (member !== undefined)
      byZone.set(zoneOf(view, member), (byZone.get(zoneOf(view, member)) ?? 0) + count);
  }
  return { byHost, byZone };
}

/** Returns a host's failure domain: its registered zone, else its rack, else null. */
function zoneOf({ registry }: ClusterView, { uuid, rack_id }: Member): string | null {
  const zone = registry.nodes.get(uuid)?.zoneId;
  return zone === undefined ? (rack_id?.toLowerCase() ?? null) : `zone ${zone}`;
}

function withGuest(load: HostLoad, guest: AllocationRequest): HostLoad {
  const live = guest.wanted !== "offline";
  const isStored = load.replicas.some(({ uuid }) => uuid === guest.uuid);
  return {
    ...load,
    memory: load.memory + (live ? guest.memory.max : 0),
    disk: load.disk + (isStored ? 0 : localDiskMibOf(guest)),
    volumes: load.volumes + volumeGroupUsageOf(guest),
    vcpus: load.vcpus + (live ? guest.vcpus : 0),
    spindles: load.spindles + (live ? guest.spindles : 0),
  };
}

function localDiskMibOf(guest: AllocationRequest): number {
  return hasLocalDisks(guest) && !DISK_TEMPLATES[guest.diskTemplate].inVolumes
    ? guest.disks.reduce((sum, { size }) => sum + size, 0)
    : 0;
}

function byScore(a: Candidate, b: Candidate): number {
  const at = a.score.findIndex((value, i) => value !== b.score[i]);
  return at === -1 ? 0 : (a.score[at] ?? 0) - (b.score[at] ?? 0);
}

export function formatNames(names: readonly string[]): string {
  const joined = names.slice(0, REFUSAL_NAMES_MAX).join(", ");
  return names.length > REFUSAL_NAMES_MAX ? `${joined} and ${names.length - REFUSAL_NAMES_MAX} more` : joined;
}
