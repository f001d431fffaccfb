import type { MemberId } from "#shared/lib/ids.ts";
import { INSTANCE_LEASE_MS, REBOOT_MS_MAX } from "#shared/lib/limits.ts";
import { needsFence } from "#shared/registry/queries/fencing.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { diskOwnerOf, hasUnreplicatedData, isPinned } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { InstanceView } from "./status-views.ts";
import { describeHold, holdOf, type Hold } from "#shared/registry/queries/held-workloads.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { mountsNamedVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { labelOf, lackingOn, volumeSetOfInstance, type VolumeSet } from "#shared/registry/queries/volumes.ts";

/** Ganeti's auto-repair tags (harep(1)), which allow or block restarting an instance on another host. */
const AUTOREPAIR_TAG_PREFIX = "ganeti:watcher:autorepair:";
const ALLOWS_FAILOVER = /^(?:failover|reinstall)$/;
const BLOCKS_FAILOVER = /^(?:suspend(?::.*)?|fix-storage|migrate)$/;

/** The leader's view of an instance's hosts. */
export interface HostsView {
  readonly registry: RegistryState;
  readonly isMember: (peer: MemberId) => boolean;
  /** Whether a host has definitely failed and can no longer hold a lease. */
  readonly isLost: (peer: MemberId) => boolean;
  /** How long a lost host has been silent. */
  readonly silentMs: (peer: MemberId) => number;
  /** Whether the instance's host has announced a reboot, and its group keeps working meanwhile. */
  readonly awaitsReboot?: () => boolean;
  /** Whether the former host's lease has definitely expired. Meaningless while the instance has a host. */
  readonly hasLeaseExpired: boolean;
}

/**
 * Returns whether the leader must release an instance from its host or place it on a new one; null if neither is needed
 * or would help. An instance whose disks are on a lost host waits for it, and the users of a volume follow that volume. If its new host is lost before the disks
 * arrive, it returns to their source.
 *
 * An unfenced instance may still run on a lost host, so it is abandoned instead, and its group creates a new one.
 * Abandoning it on a host that has been removed also deletes its record.
 */
export function nextFailoverStep(
  instance: Instance,
  view: HostsView,
): "release" | "place" | "abandon" | null {
  const { host, released, made, wanted: desired, deleting, source, unfencedAt } = instance;
  if (unfencedAt !== undefined) {
    // A successor would not know what this instance waits for.
    if (!deleting && holdOf(view.registry, instance) !== null) return null;
    const holder = diskOwnerOf(instance) ?? "";
    if (!view.isMember(holder)) return "abandon";
    // There is no lease to wait for, but a restarting agent gets the same time.
    const graceMs = view.awaitsReboot?.() === true ? REBOOT_MS_MAX : INSTANCE_LEASE_MS;
    const isDue = desired === "up" && view.isLost(holder) && view.silentMs(holder) >= graceMs;
    return isDue && whyNoFailover(view.registry, instance) === null ? "abandon" : null;
  }
  if (deleting) return null;
  const isBound = mountsNamedVolumes(instance) || (isPinned(instance) && made && source === null);
  if (host === null) return released || (!isBound && view.hasLeaseExpired) ? "place" : null;
  if (isBound) return null;
  if (!view.isMember(host)) return "release";
  if (!view.isLost(host)) return null;
  return source !== null || (desired === "up" && whyNoFailover(view.registry, instance) === null)
    ? "release"
    : null;
}

/**
 * Returns why an instance does not fail over when its host is lost, or null if it does. Tag precedence: instance, node
 * group, cluster.
 */
export function whyNoFailover(registry: RegistryState, instance: Instance): string | null {
  const host = diskOwnerOf(instance) ?? "";
  const set = volumeSetOfInstance(registry, instance);
  if (set !== null) return whyNoTakeover(registry, set);
  if (isPinned(instance)) return `its disks are only on ${nameOf(registry, host)}`;
  if (hasUnreplicatedData(registry, instance) && instance.made) {
    const { replica } = instance;
    return replica === undefined
      ? "it has no replica"
      : `its replica on ${nameOf(registry, replica.host)} is behind`;
  }
  if (instance.unfencedAt !== undefined && needsFence(registry, instance))
    return "it must not run twice, and its host has not confirmed that it is fenced";
  return whyFailoverIsOff(registry, instance);
}

/** Returns why the host of a set's replicas does not take it over when its owner is lost, or null if it does. */
export function whyNoTakeover(registry: RegistryState, set: VolumeSet): string | null {
  const [{ replica: first } = {}] = set.volumes.filter(({ replica }) => replica !== undefined);
  const lacking = lackingOn(set, first?.host ?? "");
  if (lacking !== undefined) {
    const [volume, { replica }] = [`the volume ${labelOf(registry, lacking)}`, lacking];
    if (replica === undefined) return `${volume} is only on ${nameOf(registry, set.host)}`;
    const fault = replica.state === "behind" ? "behind" : "away from the other volumes' replicas";
    return `the replica of ${volume} on ${nameOf(registry, replica.host)} is ${fault}`;
  }
  for (const user of set.users) {
    const reason = runOwnerOf(user) === undefined ? whyFailoverIsOff(registry, user) : null;
    if (reason !== null)
      return set.users.length === 1 ? reason : `${user.name} does not fail over: ${reason}`;
  }
  return null;
}

function whyFailoverIsOff(registry: RegistryState, instance: Instance): string | null {
  if (!instance.autoBalance) return "its auto_balance is off";
  const group = groupOf(registry, registry.members.get(diskOwnerOf(instance) ?? "") ?? {});
  const tagged = [
    ["it", instance.tags],
    [`host group ${group?.name}`, group?.tags],
    ["the cluster", registry.cluster?.tags],
  ] as const;
  for (const [who, tags = []] of tagged) {
    const repairs = tags.flatMap((tag) =>
      tag.startsWith(AUTOREPAIR_TAG_PREFIX) ? tag.slice(AUTOREPAIR_TAG_PREFIX.length) : [],
    );
    const blocking = repairs.find((repair) => BLOCKS_FAILOVER.test(repair));
    if (blocking !== undefined) return `${who} has the tag ${AUTOREPAIR_TAG_PREFIX}${blocking}`;
    if (repairs.some((repair) => ALLOWS_FAILOVER.test(repair))) break;
  }
  return null;
}

/** Returns the hold of an instance that should run, and does not. */
export function holdOfView(
  registry: RegistryState,
  { instance, status }: Pick<InstanceView, "instance" | "status">,
): Hold | null {
  return instance.wanted === "up" && status !== "running" ? holdOf(registry, instance) : null;
}

/** Returns what keeps an instance from running as it should, or null. */
export function problemOf(
  registry: RegistryState,
  { instance, status, report }: InstanceView,
): string | null {
  if (report?.isHeld === true && instance.wanted === "up")
    return "the instance is stopped while a job uses its disks, and restarts afterwards";
  const hold = holdOfView(registry, { instance, status });
  if (hold !== null) return `the instance ${describeHold(hold)}`;
  const isLost = status === "ERROR_nodedown" && instance.wanted === "up" && instance.host !== null;
  const waits = isLost ? whyNoFailover(registry, instance) : null;
  if (waits !== null) return `the instance is waiting for its host to return because ${waits}`;
  const { state = "passing", why } = report?.health ?? {};
  return report?.why || (state === "passing" ? null : `the health check fails: ${why}`);
}
