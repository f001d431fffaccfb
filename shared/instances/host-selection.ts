import { hasOwnNetwork } from "#shared/model/container-network.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { DISK_TEMPLATES } from "#shared/model/instance-reports.ts";
import { siblingHostsOf, groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { assignedHostOf, missingReplicaReason } from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { type ClusterView } from "./cluster-view.ts";
import { isPortInUse, isPortShared, fixedPortOf } from "./fixed-ports.ts";
import {
  HostEvaluator,
  policyCheckOf,
  zoneOf,
  type AllocationRequest,
  type Evaluation,
} from "./host-evaluation.ts";
import { HostRanking, type Crowding } from "./host-ranking.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { addressesIn, hasUnprefixedVariables } from "#shared/model/instance-environment.ts";
import { reservedMibOf } from "#shared/registry/queries/instance-volumes.ts";
import { whyAwayFromVolumes } from "#shared/registry/queries/volumes.ts";

export interface PlacementConstraints {
  /** Restricts placement to these hosts. */
  readonly among?: ReadonlySet<MemberId>;
  readonly without?: ReadonlySet<MemberId>;
  /** Soft anti-affinity: prefer a different zone from these hosts, or failing that a different host. */
  readonly spreadFrom?: readonly MemberId[];
  /** Hard anti-affinity among the instances that are placed together. */
  readonly onePerHost?: boolean;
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

/** The hosts as ranked for one instance, and for the following ones of the same shape. */
interface Selection {
  readonly ranking: HostRanking;
  readonly crowding: Crowding;
  readonly evaluate: (host: Member) => Evaluation;
}

interface HostChoice extends PlacementConstraints {
  readonly whyNot?: (peer: MemberId) => string | null;
  readonly hasPortInUse?: (peer: MemberId) => boolean;
}

/**
 * Chooses a host for each instance, counting the earlier ones as already placed. Deterministic, so agents with the same
 * view choose the same hosts.
 */
export function allocate(
  view: ClusterView,
  guests: readonly AllocationRequest[],
  specs: PlacementConstraints = {},
): readonly (Allocation | AllocationFailure)[] {
  const allocator = new Allocator(view, specs);
  return guests.map((guest) => allocator.place(guest));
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
  return new Allocator(view, {}).placeReplica(instance, { ...specs, without, ignorePolicy: true });
}

/** Places instances one after another, each on top of the earlier ones. It reads each host's load once. */
export class Allocator {
  readonly #view: ClusterView;
  readonly #specs: PlacementConstraints;
  readonly #hosts = new Map<MemberId, HostEvaluator>();
  readonly #near: MemberId[];
  readonly #without: Set<MemberId>;
  readonly #newPorts = new Set<string>();
  #last: (Selection & { readonly shape: string }) | undefined;

  constructor(view: ClusterView, specs: PlacementConstraints) {
    this.#view = view;
    this.#specs = specs;
    this.#near = [...(specs.spreadFrom ?? [])];
    this.#without = new Set([...(specs.without ?? []), specs.secondary ?? ""]);
  }

  place(guest: AllocationRequest): Allocation | AllocationFailure {
    const view = this.#view;
    const known = view.registry.instances.get(guest.uuid);
    const shape = shapeOf(view, guest, known);
    if (this.#last?.shape !== shape)
      this.#last = { shape, ...this.#select(guest, this.#choiceFor(guest, known)) };
    const { ranking, crowding, evaluate } = this.#last;
    const first = bestOf(ranking, guest);
    const isPair = known === undefined && DISK_TEMPLATES[guest.diskTemplate].isMirrored;
    const found = isPair && first.host !== null ? this.#withReplicaHost(guest, first) : first;
    if (found.host === null) return found;
    const { host } = found;
    this.#evaluatorOf(host).place(guest, known);
    this.#newPorts.add(`${host.peer} ${fixedPortOf(guest)}`);
    if (this.#specs.onePerHost) this.#without.add(host.peer);
    else {
      this.#near.push(host.peer);
      addCrowding(view, crowding, [host.peer]);
    }
    ranking.replaceBest(evaluate(host));
    return found;
  }

  placeReplica(guest: AllocationRequest, specs: PlacementConstraints): Allocation | AllocationFailure {
    const found = bestOf(this.#select(guest, specs).ranking, guest);
    if (found.host !== null) this.#evaluatorOf(found.host).placeReplica(guest);
    return found;
  }

  #choiceFor(guest: AllocationRequest, known: Instance | undefined): HostChoice {
    const [{ registry }, specs] = [this.#view, this.#specs];
    const port = fixedPortOf(guest);
    const hasPortInUse = (peer: MemberId): boolean =>
      port !== null && (isPortInUse(registry, guest, peer, port) || this.#newPorts.has(`${peer} ${port}`));
    // Programs can share a port. So it only lowers a host's score where that may be intended, or is the last resort.
    const needsFreePort =
      port !== null && known === undefined && specs.among?.size !== 1 && !isPortShared(registry, port);
    const whyNot = (peer: MemberId): string | null =>
      whyAwayFromVolumes(registry, guest.mounts, peer) ??
      (needsFreePort && hasPortInUse(peer)
        ? `has another instance on port ${port}`
        : known === undefined ||
            specs.recreatesDisks === true ||
            (specs.evenIfBehind === true && known.replica?.host === peer)
          ? null
          : missingReplicaReason(known, peer));
    const spreadFrom =
      specs.among?.size === 1 ? [] : [...this.#near, ...siblingHostsOf(registry, guest.uuid)];
    return { ...specs, without: this.#without, spreadFrom, whyNot, hasPortInUse };
  }

  #select(guest: AllocationRequest, specs: HostChoice): Selection {
    const { registry } = this.#view;
    const { among, without } = specs;
    const violationsIn = specs.ignorePolicy ? () => [] : policyCheckOf(this.#view, guest);
    const known = registry.instances.get(guest.uuid);
    const evaluate = (host: Member): Evaluation => {
      const reason =
        specs.whyNot?.(host.peer) ?? (without?.has(host.peer) ? "is excluded from this placement" : null);
      if (reason !== null) return { host, reason };
      const hasPortInUse = specs.hasPortInUse?.(host.peer) ?? false;
      return this.#evaluatorOf(host).evaluate(guest, known, {
        violationsIn,
        isRequested: among !== undefined,
        hasPortInUse,
      });
    };
    const hosts =
      among === undefined
        ? membersByUid(registry)
        : [...among].flatMap((peer) => registry.members.get(peer) ?? []);
    const crowding: Crowding = { byHost: new Map(), byZone: new Map() };
    addCrowding(this.#view, crowding, specs.spreadFrom ?? []);
    return { ranking: new HostRanking(hosts.map(evaluate), crowding), crowding, evaluate };
  }

  #withReplicaHost(guest: AllocationRequest, first: Allocation): Allocation | AllocationFailure {
    const { secondary, ignorePolicy = false } = this.#specs;
    const constraints = { ignorePolicy, ...(secondary !== undefined && { among: new Set([secondary]) }) };
    const second = this.placeReplica(guest, replicaConstraintsOf(this.#view, first.host, constraints));
    if (second.host === null)
      return { host: null, reasons: ["a second host is required for the disk replica", ...second.reasons] };
    return {
      ...first,
      secondary: second.host,
      log: [...first.log, `selected ${second.host.name} for the disk replica`],
    };
  }

  #evaluatorOf(host: Member): HostEvaluator {
    let evaluator = this.#hosts.get(host.peer);
    if (evaluator === undefined)
      this.#hosts.set(host.peer, (evaluator = new HostEvaluator(this.#view, host)));
    return evaluator;
  }
}

/** Returns a text that two instances share only if every host rates them alike. */
function shapeOf({ registry }: ClusterView, guest: AllocationRequest, known: Instance | undefined): string {
  // A disk replica adds load to a second host.
  if (DISK_TEMPLATES[guest.diskTemplate].isMirrored) return guest.uuid;
  const fields: Record<Exclude<keyof AllocationRequest, "uuid" | "name">, unknown> = {
    ...pickFields(guest, ["kind", "system", "memory", "vcpus", "spindles", "wanted", "diskTemplate"]),
    disks: guest.disks.map(reservedMibOf),
    mounts: guest.mounts,
    nics: guest.nics.length,
    params: fixedPortOf(guest),
    env: [addressesIn(guest.env).length > 0, hasUnprefixedVariables(guest.env)],
    hvparams: guest.hvparams,
    host_network: hasOwnNetwork(guest),
    uses: guest.uses,
    cpuModel: guest.cpuModel,
  };
  const origin = known && [
    assignedHostOf(known),
    known.migration?.to,
    known.made,
    groupNodeOf(registry, known.uuid)?.cluster,
  ];
  return JSON.stringify([fields, origin]);
}

function bestOf(
  { best, size, rejections }: HostRanking,
  { name }: AllocationRequest,
): Allocation | AllocationFailure {
  if (best === undefined)
    return { host: null, reasons: rejections.length === 0 ? ["no host matches the request"] : rejections };
  const { host, capacity, fullness } = best;
  const chosen = `selected ${host.name} for ${name} (eligible hosts: ${size}); the host will be ${Math.round(fullness * 100)} % full`;
  return { host, memoryCapacity: capacity.memory, log: [chosen, ...rejections] };
}

function replicaConstraintsOf({ registry }: ClusterView, host: Member, constraints: PlacementConstraints) {
  const group = groupOf(registry, host);
  const groupMembers = membersByUid(registry).filter((one) => groupOf(registry, one)?.uuid === group?.uuid);
  const among = constraints.among ?? new Set(groupMembers.map(({ peer }) => peer));
  return { ...constraints, among, without: new Set([host.peer]), spreadFrom: [host.peer] };
}

function addCrowding(view: ClusterView, { byHost, byZone }: Crowding, peers: readonly MemberId[]): void {
  for (const peer of peers) {
    const member = view.registry.members.get(peer);
    if (member === undefined) continue;
    const zone = zoneOf(view, member);
    byHost.set(peer, (byHost.get(peer) ?? 0) + 1);
    byZone.set(zone, (byZone.get(zone) ?? 0) + 1);
  }
}
