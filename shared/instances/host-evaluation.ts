import {
  type HostInstances,
  DISK_TEMPLATES,
  INSTANCES_PER_HOST_MAX,
  type DiskTemplate,
  type InstanceKind,
} from "#shared/model/instance-reports.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { utilization, hostCapacityOf, type HostCapacity } from "./host-capacity.ts";
import { liveReportOf, whyUnschedulable, type ClusterView } from "./cluster-view.ts";
import { offerFor, whyWrongArchitecture } from "./image-offers.ts";
import { lacksCpuModel } from "./cpu-selection.ts";
import {
  spindlesOf,
  hostLoad,
  shareOf,
  withUsage,
  type HostUsage,
} from "#shared/registry/queries/host-load.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";
import { nodeOf } from "#shared/registry/queries/databases.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { volumeLoadOf } from "#shared/registry/queries/volumes.ts";

// Decides whether one host can take one instance.

/** The instance fields that determine where it can be placed. */
export type AllocationRequest = Pick<
  Instance,
  "uuid" | "name" | "kind" | "system" | "memory" | "vcpus" | "spindles" | "disks" | "nics" | "wanted"
> &
  Pick<Instance, "hvparams" | "env" | "host_network" | "uses" | "cpuModel" | "mounts"> & {
    readonly kind: InstanceKind;
    readonly params?: Instance["params"];
    readonly diskTemplate: DiskTemplate;
  };

export interface Candidate {
  readonly host: Member;
  readonly zone: string | null;
  readonly capacity: HostCapacity;
  /** Orders the drawbacks that outweigh spreading; 0 if the host has none. */
  readonly penalty: number;
  readonly fullness: number;
}

export type Evaluation =
  | Candidate
  /** The reason is a phrase to follow the host's name. */
  | { readonly host: Member; readonly reason: string }
  /** A rejection by the instance policy. It is the same for all hosts of a group, so it names none. */
  | { readonly violations: readonly string[] };

interface Options {
  readonly violationsIn: (group: HostGroup | undefined) => readonly string[];
  /** Whether the request names its hosts, which may then be in an unallocable group. */
  readonly isRequested: boolean;
  readonly hasPortInUse: boolean;
}

/** Each outweighs the later ones together. */
const PENALTIES = { portInUse: 8, emulated: 4, lastResort: 2, takesStandby: 1 };

/** The quantities that an instance policy bounds, with their wording in a refusal. */
const POLICY_QUANTITIES = [
  { key: "memory-size", label: "memory", unit: " MiB" },
  { key: "cpu-count", label: "vCPU count", unit: "" },
  { key: "nic-count", label: "NIC count", unit: "" },
  { key: "spindle-use", label: "spindle use", unit: "" },
  { key: "disk-count", label: "disk count", unit: "" },
  { key: "disk-size", label: "disk size", unit: " MiB" },
] as const;

/** A host during one placement: its capacity, and its load with the instances placed so far. */
export class HostEvaluator {
  readonly #view: ClusterView;
  readonly #host: Member;
  readonly #zone: string | null;
  readonly #unfit: string | null;
  readonly #offer: HostInstances | undefined;
  readonly #capacity: HostCapacity | null;
  readonly #group: HostGroup | undefined;
  readonly #policy: InstancePolicy;
  /** The memory that the users of volumes need here if the host that owns most of them is lost. */
  readonly #standby: number;
  #load: HostUsage;

  constructor(view: ClusterView, host: Member) {
    this.#view = view;
    this.#host = host;
    this.#zone = zoneOf(view, host);
    this.#unfit = whyUnschedulable(view, host);
    this.#offer = liveReportOf(view, host.peer)?.instances;
    this.#capacity = hostCapacityOf(view, host);
    this.#group = groupOf(view.registry, host);
    this.#policy = policyOf(view.registry, this.#group);
    const [load, { disk, standby }] = [
      hostLoad(view.registry, host.peer),
      volumeLoadOf(view.registry, host.peer),
    ];
    this.#load = { ...load, disk: load.disk + disk };
    this.#standby = Math.max(0, ...standby.values());
  }

  /** `known` is the instance's record, if it exists already. */
  evaluate(guest: AllocationRequest, known: Instance | undefined, options: Options): Evaluation {
    const [host, capacity, group, policy] = [this.#host, this.#capacity, this.#group, this.#policy];
    const offered = this.#unfit ?? this.#offerFor(guest);
    if (typeof offered === "string") return { host, reason: offered };
    if (capacity === null) return { host, reason: "is not responding" };
    const { inVolumes } = DISK_TEMPLATES[guest.diskTemplate];
    if (inVolumes && capacity.volumes === null)
      return { host, reason: "has no volume group (run `muster config check` there to see why)" };
    if (group?.allocPolicy === "unallocable" && !options.isRequested)
      return { host, reason: "is in an unallocable group" };
    const violations = options.violationsIn(group);
    if (violations.length > 0) return { violations };
    const after = this.#loadWith(guest, known);
    if (inVolumes && after.volumes > (capacity.volumes ?? 0))
      return { host, reason: "does not have enough free space in its volume group" };
    if (after.count > Math.max(this.#load.count, INSTANCES_PER_HOST_MAX))
      return { host, reason: `has ${INSTANCES_PER_HOST_MAX} instances, the limit for one host (add hosts)` };
    const short = exhaustedResource(guest, capacity, after, policy);
    if (short !== null) return { host, reason: `does not have enough ${short}` };
    const penalty =
      (options.hasPortInUse ? PENALTIES.portInUse : 0) +
      (offered.emulated && guest.hvparams?.["kvm_flag"] !== "disabled" ? PENALTIES.emulated : 0) +
      (group?.allocPolicy === "last_resort" ? PENALTIES.lastResort : 0) +
      (after.memory + this.#standby > capacity.memory ? PENALTIES.takesStandby : 0);
    const fullness = utilization(capacity, contendedLoad(guest, after), policy["vcpu-ratio"]);
    return { host, zone: this.#zone, capacity, penalty, fullness };
  }

  place(guest: AllocationRequest, known: Instance | undefined): void {
    this.#load = this.#loadWith(guest, known);
  }

  placeReplica(guest: AllocationRequest): void {
    this.#load = withUsage(this.#load, guest, { runs: 0, stores: 1 });
  }

  /** What the host already holds for the instance counts once. */
  #loadWith(guest: AllocationRequest, known: Instance | undefined): HostUsage {
    const { runs, stores } = known === undefined ? { runs: 0, stores: 0 } : shareOf(known, this.#host.peer);
    return withUsage(this.#load, guest, { runs: 1 - runs, stores: 1 - stores });
  }

  #offerFor(guest: AllocationRequest): ReturnType<typeof offerFor> {
    const [view, offer] = [this.#view, this.#offer];
    const offered = offerFor(view.registry, offer, guest);
    if (typeof offered === "string") return offered;
    const mismatch = whyWrongArchitecture(view, this.#host.peer, guest.system);
    if (mismatch !== null) return mismatch;
    if (offered.emulated && guest.hvparams?.["kvm_flag"] === "enabled") return "has no KVM";
    if (lacksCpuModel(offer ?? {}, guest))
      return `does not have the CPU model ${guest.cpuModel} (set the hvparam cpu_type to an older one)`;
    if (DISK_TEMPLATES[guest.diskTemplate].isShared && !sharesDisks(view, guest, offer?.shared ?? null))
      return "does not have the shared storage directory for the instance's disks";
    return offered;
  }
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

/** Omits the resources that the instance does not reserve. Otherwise its kind would pile up where those are least used. */
function contendedLoad({ vcpus, disks }: AllocationRequest, load: HostUsage): HostUsage {
  return { ...load, ...(vcpus === 0 && { vcpus: 0 }), ...(disks.length === 0 && { disk: 0, volumes: 0 }) };
}

/** A host with too many vCPUs or spindles still takes an instance that needs none. */
function exhaustedResource(
  guest: AllocationRequest,
  capacity: HostCapacity,
  after: HostUsage,
  policy: InstancePolicy,
): string | null {
  if (after.memory > capacity.memory) return "memory";
  if (guest.disks.length > 0 && after.disk > capacity.disk) return "disk space";
  if (guest.vcpus > 0 && after.vcpus > capacity.cores * policy["vcpu-ratio"])
    return "CPUs (lower --vcpus, or raise vcpu-ratio in a manifest's cluster.instance_policy)";
  if (spindlesOf(guest) > 0 && after.spindles > capacity.spindles * policy["spindle-ratio"])
    return "spindles (raise spindle-ratio in a manifest's cluster.instance_policy)";
  return null;
}

/** Returns a function that checks an instance against a host group's instance policy, once per group. */
export function policyCheckOf({ registry }: ClusterView, guest: AllocationRequest): Options["violationsIn"] {
  const byScope = new Map<string, readonly string[]>();
  return (group) => {
    const scope = group === undefined ? "this cluster" : `group ${group.name}`;
    const violations = byScope.get(scope) ?? policyViolations(policyOf(registry, group), guest, scope);
    byScope.set(scope, violations);
    return violations;
  };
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
    "cpu-count": [wholeVcpusOf(guest)],
    "nic-count": [guest.nics.length],
    "spindle-use": [guest.spindles],
    "disk-count": DISK_TEMPLATES[diskTemplate].hasDisks ? [disks.length] : [],
    "disk-size": disks.map(({ size }) => size),
  };
  const ranges = policy.minmax;
  const where = ranges.length === 1 ? scope : `${scope} (in one of its ${ranges.length} allowed size ranges)`;
  const byRange = ranges.map(({ min, max }) =>
    POLICY_QUANTITIES.flatMap(({ key, label, unit }) => {
      // A volume may be small.
      const bounded = key === "disk-size" ? withoutVolumes(disks).map(({ size }) => size) : values[key];
      const value = values[key].find((one) => one > max[key]) ?? bounded.find((one) => one < min[key]);
      if (value === undefined) return [];
      const limit = value < min[key] ? `at least ${min[key]}` : `at most ${max[key]}`;
      return [`${label} must be ${limit}${unit} in ${where}; ${value}${unit} was requested`];
    }),
  );
  return byRange.sort((a, b) => a.length - b.length)[0] ?? [];
}

/** Returns a host's failure domain: its registered zone, else its rack, else null. */
export function zoneOf({ registry }: ClusterView, { uuid, rack_id }: Member): string | null {
  const zone = nodeOf(registry, uuid)?.zoneId;
  return zone === undefined ? (rack_id?.toLowerCase() ?? null) : `zone ${zone}`;
}
