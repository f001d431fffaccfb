import type { MemberId } from "#shared/lib/ids.ts";
import { DISK_TEMPLATES, type DiskTemplate, type InstanceKind } from "#shared/model/instances.ts";
import { REFUSAL_NAMES_MAX } from "#shared/registry/limits.ts";
import { inVolumesOf } from "#shared/registry/queries/disks.ts";
import { groupOf } from "#shared/registry/queries/groups.ts";
import { policyOf } from "#shared/registry/queries/instance-policy.ts";
import {
  hostLoads,
  hasOwnDisks,
  loadOf,
  NO_LOAD,
  placeOf,
  whyWithoutDisks,
  type HostLoad,
} from "#shared/registry/queries/instances.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { InstancePolicy } from "#shared/registry/records/instance-policy.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { fullness, roomOf, type HostRoom } from "./room.ts";
import { heardFrom, whyUnfit, type Scene } from "./scene.ts";

/** The instance fields that determine where it can be placed. */
export type Guest = Pick<
  Instance,
  "uuid" | "name" | "kind" | "system" | "memory" | "vcpus" | "spindles" | "disks" | "nics" | "wanted"
> &
  Pick<Instance, "hvparams"> & { readonly kind: InstanceKind; readonly diskTemplate: DiskTemplate };

export interface Wishes {
  /** Restricts placement to these hosts. */
  readonly among?: ReadonlySet<MemberId>;
  /** Excludes these hosts from placement. */
  readonly without?: ReadonlySet<MemberId>;
  /** Soft anti-affinity: prefer a different zone from these hosts, or failing that a different host. */
  readonly apartFrom?: readonly MemberId[];
  /** Allows an instance size that violates the instance policy. */
  readonly ignorePolicy?: boolean;
  /** The host for a new instance's disk replica. */
  readonly secondary?: MemberId;
  /** Allows a host whose disk replica is behind. */
  readonly evenIfBehind?: boolean;
  /** Allows a host without a replica, because the disks will be recreated empty. */
  readonly isEmptied?: boolean;
}

/** The placement chosen for an instance. */
export interface Allocation {
  readonly host: Member;
  /** The replica host, for a new instance with mirrored disks. */
  readonly secondary?: Member;
  /** Total memory that the host's instances may use, in MiB. */
  readonly memoryRoom: number;
  /** Lines for the job log that explain the choice of host. */
  readonly log: readonly string[];
}

/** No host fits. Lists why each was rejected. */
export interface NoRoom {
  readonly host: null;
  readonly reasons: readonly string[];
}

interface Candidate {
  readonly host: Member;
  readonly room: HostRoom;
  /** Scores are compared lexicographically, and the lower one wins. */
  readonly score: readonly number[];
  readonly fullness: number;
}

/**
 * Chooses a host for each instance, counting the earlier ones as already placed. Deterministic, so agents with the same
 * view choose the same hosts.
 */
export function allocate(
  scene: Scene,
  guests: readonly Guest[],
  wishes: Wishes = {},
): readonly (Allocation | NoRoom)[] {
  const loads = new Map(hostLoads(scene.registry));
  const near = [...(wishes.apartFrom ?? [])];
  return guests.map((guest) => {
    const known = scene.registry.instances.get(guest.uuid);
    const whyNot = (peer: MemberId): string | null =>
      known === undefined ||
      wishes.isEmptied === true ||
      (wishes.evenIfBehind === true && known.replica?.host === peer)
        ? null
        : whyWithoutDisks(known, peer);
    const without = new Set([...(wishes.without ?? []), wishes.secondary ?? ""]);
    const first = choose(scene, guest, { ...wishes, without, apartFrom: near, whyNot }, loads);
    const isPair = known === undefined && DISK_TEMPLATES[guest.diskTemplate].isMirrored;
    const found = isPair && first.host !== null ? paired(scene, guest, { first, wishes, loads }) : first;
    if (found.host === null) return found;
    const { peer } = found.host;
    loads.set(peer, withGuest(loads.get(peer) ?? NO_LOAD, guest));
    if (guests.length > 1) near.push(peer);
    return found;
  });
}

/** Chooses a new host for an instance's disk replica: one that could run it now, by default in the same node group. */
export function allocateReplica(
  scene: Scene,
  instance: Instance,
  host: Member,
  wishes: Wishes,
): Allocation | NoRoom {
  const beside = besideOf(scene, host, wishes);
  const without = new Set([...beside.without, instance.replica?.host ?? ""]);
  return choose(scene, instance, { ...beside, without, ignorePolicy: true }, hostLoads(scene.registry));
}

function paired(
  scene: Scene,
  guest: Guest,
  made: { readonly first: Allocation; readonly wishes: Wishes; readonly loads: Map<MemberId, HostLoad> },
): Allocation | NoRoom {
  const { first, wishes, loads } = made;
  const { secondary, ignorePolicy = false } = wishes;
  const wished = { ignorePolicy, ...(secondary !== undefined && { among: new Set([secondary]) }) };
  const second = choose(scene, guest, besideOf(scene, first.host, wished), loads);
  if (second.host === null)
    return { host: null, reasons: ["a second host has to take its replica", ...second.reasons] };
  const load = loads.get(second.host.peer) ?? NO_LOAD;
  loads.set(second.host.peer, { ...load, disk: load.disk + sizeOf(guest) });
  return { ...first, secondary: second.host, log: [...first.log, `${second.host.name} takes its replica`] };
}

function besideOf({ registry }: Scene, host: Member, wishes: Wishes) {
  const group = groupOf(registry, host);
  const fellows = membersByUid(registry).filter((one) => groupOf(registry, one)?.uuid === group?.uuid);
  const among = wishes.among ?? new Set(fellows.map(({ peer }) => peer));
  return { ...wishes, among, without: new Set([host.peer]), apartFrom: [host.peer] };
}

function choose(
  scene: Scene,
  guest: Guest,
  wishes: Wishes & { readonly whyNot?: (peer: MemberId) => string | null },
  loads: ReadonlyMap<MemberId, HostLoad>,
): Allocation | NoRoom {
  const fit: Candidate[] = [];
  const reasons = new Map<string, string[]>();
  for (const host of membersByUid(scene.registry)) {
    if (wishes.among?.has(host.peer) === false) continue;
    const load = loads.get(host.peer) ?? NO_LOAD;
    const judged = wishes.whyNot?.(host.peer) ?? judge(scene, guest, { host, load, wishes });
    if (typeof judged !== "string") fit.push(judged);
    else reasons.set(judged, [...(reasons.get(judged) ?? []), host.name]);
  }
  const said = [...reasons].map(([reason, names]) => `${listed(names)} ${reason}`);
  const [best] = fit.sort(byScore);
  if (best === undefined)
    return { host: null, reasons: said.length === 0 ? ["there is no such host"] : said };
  const { host, room } = best;
  const percent = Math.round(best.fullness * 100);
  const chosen = `${host.name} takes ${guest.name}: of ${fit.length} hosts that could it has most room, and is ${percent} % full with it`;
  return { host, memoryRoom: room.memory, log: [chosen, ...said] };
}

/** Scores a host for an instance, or returns why it is unsuitable as a phrase to follow the host's name. */
function judge(
  scene: Scene,
  guest: Guest,
  { host, load, wishes }: { readonly host: Member; readonly load: HostLoad; readonly wishes: Wishes },
): Candidate | string {
  if (wishes.without?.has(host.peer) === true) return "is to be left out";
  const unfit = whyUnfit(scene, host);
  if (unfit !== null) return unfit;
  const offer = heardFrom(scene, host.peer)?.instances;
  const offered = offer?.systems.find(({ name, kind }) => name === guest.system && kind === guest.kind);
  if (offered === undefined) return `does not offer ${guest.system} (${guest.kind})`;
  const kvm = guest.hvparams?.["kvm_flag"];
  if (offered.emulated && kvm === "enabled") return "has no KVM";
  if (DISK_TEMPLATES[guest.diskTemplate].isShared && !sharesDisks(scene, guest, offer?.shared ?? null))
    return "does not share the folder of its disks";
  const room = roomOf(scene, host);
  if (room === null) return "does not answer";
  const { inVolumes } = DISK_TEMPLATES[guest.diskTemplate];
  if (inVolumes && room.volumes === null) return "has no volume group (muster config check says why)";
  const group = groupOf(scene.registry, host);
  // An explicitly requested host may be in an unallocable group.
  if (group?.allocPolicy === "unallocable" && wishes.among === undefined) return "is in an unallocable group";
  const policy = policyOf(scene.registry, group);
  const broken = wishes.ignorePolicy === true ? null : whyAgainst(policy, guest);
  if (broken !== null) return broken;
  const others = load.instances.filter(({ uuid }) => uuid !== guest.uuid);
  const after = withGuest(
    others.length === load.instances.length ? load : loadOf(others, load.replicas),
    guest,
  );
  if (inVolumes && after.volumes > (room.volumes ?? 0)) return "has too little room in its volume group";
  const short = shortOf(room, after, policy);
  if (short !== null) return `has too little ${short}`;
  const full = fullness(room, after, policy["vcpu-ratio"]);
  const near = (wishes.apartFrom ?? []).flatMap((peer) => scene.registry.members.get(peer) ?? []);
  const score = [
    Number(offered.emulated === true && kvm !== "disabled"),
    group?.allocPolicy === "last_resort" ? 1 : 0,
    near.filter((one) => zoneOf(scene, one) === zoneOf(scene, host)).length,
    near.filter(({ peer }) => peer === host.peer).length,
    full,
    host.uid,
  ];
  return { host, room, score, fullness: full };
}

/** Returns whether the shared directory with this ID holds the instance's disks, or could if they do not exist yet. */
function sharesDisks({ registry, membership }: Scene, { uuid }: Guest, shared: string | null): boolean {
  const known = registry.instances.get(uuid);
  const peer = known?.made === true ? placeOf(known) : null;
  // Use the current host's last report even if it is unresponsive.
  const theirs = peer === null ? null : (membership.view(peer).report?.instances?.shared ?? null);
  return shared !== null && (theirs === null || theirs === shared);
}

function shortOf(room: HostRoom, after: HostLoad, policy: InstancePolicy): string | null {
  if (after.memory > room.memory) return "memory";
  if (after.disk > room.disk) return "disk";
  if (after.vcpus > room.cores * policy["vcpu-ratio"]) return "processors";
  if (after.spindles > room.spindles * policy["spindle-ratio"]) return "spindles";
  return null;
}

/** Returns how an instance violates the policy, as a phrase to follow a host's name, or null if it complies. */
function whyAgainst(policy: InstancePolicy, guest: Guest): string | null {
  const { diskTemplate, disks } = guest;
  if (!policy["disk-templates"].includes(diskTemplate))
    return `allows no instances with the disk template ${diskTemplate}`;
  const values = {
    "memory-size": [guest.memory.min, guest.memory.max],
    "cpu-count": [guest.vcpus],
    "nic-count": [guest.nics.length],
    "spindle-use": [guest.spindles],
    "disk-count": DISK_TEMPLATES[diskTemplate].hasDisks ? [disks.length] : [],
    "disk-size": disks.map(({ size }) => size),
  };
  const names = Object.keys(values) as (keyof typeof values)[];
  const breaches = policy.minmax.map(({ min, max }) =>
    names.find((name) => values[name].some((value) => value < min[name] || value > max[name])),
  );
  const [first] = breaches;
  return breaches.includes(undefined)
    ? null
    : `allows no instances with the ${first} ${values[first ?? "disk-size"].join()}`;
}

/** Returns a host's failure domain: its registered zone, else its rack, else null. */
function zoneOf({ registry }: Scene, { uuid, rack_id }: Member): string | null {
  const zone = registry.nodes.get(uuid)?.zoneId;
  return zone === undefined ? (rack_id?.toLowerCase() ?? null) : `zone ${zone}`;
}

function withGuest(load: HostLoad, guest: Guest): HostLoad {
  const live = guest.wanted !== "offline";
  const isStored = load.replicas.some(({ uuid }) => uuid === guest.uuid);
  return {
    ...load,
    memory: load.memory + (live ? guest.memory.max : 0),
    disk: load.disk + (isStored ? 0 : sizeOf(guest)),
    volumes: load.volumes + inVolumesOf(guest),
    vcpus: load.vcpus + (live ? guest.vcpus : 0),
    spindles: load.spindles + (live ? guest.spindles : 0),
  };
}

/** Returns the local file storage that an instance's disks need. */
function sizeOf(guest: Guest): number {
  return hasOwnDisks(guest) && !DISK_TEMPLATES[guest.diskTemplate].inVolumes
    ? guest.disks.reduce((sum, { size }) => sum + size, 0)
    : 0;
}

function byScore(a: Candidate, b: Candidate): number {
  const at = a.score.findIndex((value, i) => value !== b.score[i]);
  return at === -1 ? 0 : (a.score[at] ?? 0) - (b.score[at] ?? 0);
}

function listed(names: readonly string[]): string {
  const shown = names.slice(0, REFUSAL_NAMES_MAX).join(", ");
  return names.length > REFUSAL_NAMES_MAX ? `${shown} and ${names.length - REFUSAL_NAMES_MAX} more` : shown;
}
