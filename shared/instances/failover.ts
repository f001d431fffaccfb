import type { MemberId } from "#shared/lib/ids.ts";
import { groupOf } from "#shared/registry/queries/groups.ts";
import { isIrreplaceable, isPinned } from "#shared/registry/queries/instances.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The tags by which Ganeti is told what it may repair by itself (harep(1)), and those of them that let an instance begin anew elsewhere. */
const REPAIR = "ganeti:watcher:autorepair:";
const MOVING = /^(?:failover|reinstall)$/;
const STAYING = /^(?:suspend(?::.*)?|fix-storage|migrate)$/;

/** What the leader knows of the hosts of an instance. */
export interface HostsView {
  readonly registry: RegistryState;
  readonly isMember: (peer: MemberId) => boolean;
  /** Whether a host has failed for certain, and can hold no lease any more. */
  readonly isLost: (peer: MemberId) => boolean;
  /** Whether the lease of the former host is over for certain. Of no meaning while there is a host. */
  readonly isFree: boolean;
}

/**
 * What the leader has to do so that an instance runs: take it from its host, or give it to another one. Null: nothing, or nothing that would help.
 * One whose disks are on a host that is lost waits for that host; one that was lost before its disks had come goes back to them.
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

/** Why it does not begin anew elsewhere when its host is lost; null: it does. Its own tags count, else those of the host's group, else the cluster's. */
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
