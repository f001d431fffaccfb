import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { hostCapacityOf } from "#shared/instances/host-capacity.ts";
import { VOLUME_MIB_MAX } from "#shared/model/volume-mounts.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import { volumeLoadOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";

/** The share of its blocks or inodes in use at which a volume without a fixed size grows. */
export const GROW_AT = 0.75;
/** It doubles, but by at most this much at a time. */
const STEP_MIB_MAX = 100 * 1024;
/** What it leaves of a host's capacity for disks. */
const SPARE_SHARE = 0.05;

/** Returns the size to which a volume that is nearly full grows, which is its size if a host has no room. */
export function grownSizeOf(view: ClusterView, { size, host, replica }: Volume): number {
  const { registry } = view;
  const rooms = [host, replica?.host].flatMap((peer) => {
    const member = registry.members.get(peer ?? "");
    // A host that is down must not stop the volume's users.
    const capacity = member && hostCapacityOf(view, member);
    if (!capacity) return [];
    return (
      capacity.disk * (1 - SPARE_SHARE) -
      hostLoad(registry, member.peer).disk -
      volumeLoadOf(registry, member.peer).disk
    );
  });
  const step = Math.floor(Math.min(size, STEP_MIB_MAX, VOLUME_MIB_MAX - size, ...rooms));
  return rooms.length > 0 && step >= Math.min(size / 4, 1024) ? size + step : size;
}
