import { requireRootOwned, linesOf } from "./os-definitions.ts";

// Root-owned allowlists of the resources that the agent may use, one name per line.
export const BRIDGE_ALLOWLIST = "/etc/muster/allow-bridges";
/** Volume groups that may hold disks of instances. */
export const VOLUME_GROUP_ALLOWLIST = "/etc/muster/allow-volume-groups";
/** Additional volume groups that may be repaired, and whose physical volumes may be taken out of use. */
export const LVM_MAINTENANCE_ALLOWLIST = "/etc/muster/allow-lvm-maintenance";

/** Throws unless the resource is named in one of the allowlists, and only root can change that list. */
export function requireListed(kind: string, name: string, ...lists: readonly [string, ...string[]]): void {
  const list = lists.find((path) => linesOf(path).includes(name));
  if (list === undefined)
    throw new Error(
      `${kind} ${name} is not allowed on this host; as root, run \`echo ${name} >>${lists[0]}\``,
    );
  requireRootOwned(list);
}
