import type { MemberId } from "#shared/lib/ids.ts";
import { groupOf } from "#shared/registry/queries/groups.ts";
import { isIrreplaceable, isPinned } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Ganeti's auto-repair tags (harep(1)), which allow or block restarting an instance on another host. */
const REPAIR = "ganeti:watcher:autorepair:";
const MOVING = /^(?:failover|reinstall)$/;
const STAYING = /^(?:suspend(?::.*)?|fix-storage|migrate)$/;

/** The leader's view of an instance's hosts. */
export interface HostsView {
  readonly registry: RegistryState;
  readonly isMember: (peer: MemberId) => boolean;
  /** Whether a host has definitely failed and can no longer hold a lease. */
  readonly isLost: (peer: MemberId) => boolean;
  /** Whether the former host's lease has definitely expired. Meaningless while the instance has a host. */
  readonly isFree: boolean;
}

/**
 * Returns whether the leader must release an instance from its host or place it on a new one; null if neither is needed
 * or would help. An instance whose disks are on a lost host waits for it. If its new host is lost before the disks
 * arrive, it returns to their source.
 */
export function nextStep(instance: Instance, view: HostsView): "release" | "place" | null {
  const { host, released, made, wanted, deleting, source } = instance;
  if (deleting) return null;
  const isBound = isPinned(instance) && made && source === null;
  if (host === null) return released || (!isBound && view.isFree) ? "place" : null;
  if (isBound) return null;
  if (!view.isMember(host)) return "release";
  if (!view.isLost(host)) return null;
  return source !== null || (wanted === "up" && whyItWaits(view.registry, instance) === null)
    ? "release"
    : null;
}

/**
 * Returns why an instance does not fail over when its host is lost, or null if it does. Tag precedence: instance, node
 * group, cluster.
 */
export function whyItWaits(registry: RegistryState, instance: Instance): string | null {
  const host = instance.host ?? "";
  if (isPinned(instance)) return `its disks are on ${nameOf(registry, host)}`;
  if (isIrreplaceable(instance) && instance.made) {
    const { replica } = instance;
    return replica === undefined
      ? "it has no replica"
      : `its replica on ${nameOf(registry, replica.host)} is behind`;
  }
  if (!instance.autoBalance) return "its auto_balance is off";
  const group = groupOf(registry, registry.members.get(host) ?? {});
  const tagged = [
    ["it", instance.tags],
    [`the group ${group?.name}`, group?.tags],
    ["the cluster", registry.cluster?.tags],
  ] as const;
  for (const [who, tags = []] of tagged) {
    const repairs = tags.flatMap((tag) => (tag.startsWith(REPAIR) ? tag.slice(REPAIR.length) : []));
    const staying = repairs.find((repair) => STAYING.test(repair));
    if (staying !== undefined) return `${who} has the tag ${REPAIR}${staying}`;
    if (repairs.some((repair) => MOVING.test(repair))) break;
  }
  return null;
}
