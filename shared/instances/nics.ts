import { groupOf } from "#shared/registry/queries/host-groups.ts";
import { freeAddress, freeMac } from "#shared/registry/queries/networks.ts";
import type { Instance, InstanceNic } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Network } from "#shared/registry/records/network.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Placeholder IP that requests any free address in the NIC's network. */
export const POOL = "pool";

/** A requested NIC. A null `mac` is generated, and an `ip` of `POOL` is allocated from its network. */
export type NicRequest = Omit<InstanceNic, "mac"> & { readonly mac: string | null };

/** A NIC with its network's settings for one host applied. An empty `link` means no host device is attached. */
export interface ResolvedNic extends Omit<InstanceNic, "network"> {
  readonly network: Network | undefined;
  readonly mode: string;
  readonly link: string;
  readonly vlan: string;
}

export function resolveNic(
  registry: Readonly<RegistryState>,
  host: Member | null,
  nic: InstanceNic,
): ResolvedNic {
  const network = nic.network === null ? undefined : registry.networks.get(nic.network);
  const group = host === null ? undefined : groupOf(registry, host)?.uuid;
  const link = network?.links.find((one) => one.group === group);
  return {
    ...nic,
    network,
    mode: nic.mode ?? link?.mode ?? "bridged",
    link: nic.link ?? link?.link ?? "",
    vlan: nic.vlan ?? link?.vlan ?? "",
  };
}

/**
 * Returns a guest NIC's static address, or null if it must obtain its own. Only the first NIC in `all` with a gateway
 * is given one.
 */
export function fixedAddressOf(
  nic: ResolvedNic,
  all: readonly ResolvedNic[],
): { readonly address: string; readonly gateway: string | null } | null {
  const { ip, network, link } = nic;
  if (link === "" || ip === null || network === undefined) return null;
  const isDefaultRoute =
    all.find((one) => one.link !== "" && one.ip !== null && one.network?.gateway) === nic;
  return {
    address: `${ip}/${network.subnet.split("/")[1]}`,
    gateway: isDefaultRoute ? network.gateway : null,
  };
}

export function nameServersOf(params: Instance["params"]): readonly string[] {
  return (params["dns"] ?? "").split(/[\s,]+/).filter((one) => one !== "");
}

/** Gives each NIC that lacks a MAC address an unused one, derived from its UUID. */
export function withMacs(
  registry: Pick<RegistryState, "instances">,
  nics: readonly NicRequest[],
): InstanceNic[] {
  const taken: string[] = [];
  return nics.map((nic) => {
    const mac = nic.mac?.toLowerCase() ?? freeMac(registry, nic.uuid, taken);
    taken.push(mac);
    return { ...nic, mac };
  });
}

/**
 * Allocates an address to each NIC that requests `POOL`, or returns an error message if a network is full. `others` are
 * further NICs about to be created.
 */
export function withAddresses(
  registry: Pick<RegistryState, "instances" | "networks">,
  nics: readonly NicRequest[],
  others: readonly NicRequest[] = [],
): readonly NicRequest[] | string {
  const assigned: NicRequest[] = [];
  for (const nic of nics) {
    const network = registry.networks.get(nic.network ?? "");
    if (nic.ip !== POOL || network === undefined) {
      assigned.push(nic);
      continue;
    }
    // Also avoid addresses that later NICs request explicitly.
    const sameNetwork = [...others, ...nics, ...assigned].filter((one) => one.network === network.uuid);
    const taken = sameNetwork.flatMap(({ ip }) => (ip === null || ip === POOL ? [] : [ip]));
    const ip = freeAddress(registry, network, taken);
    if (ip === null) return `subnet ${network.subnet} has no free IP address`;
    assigned.push({ ...nic, ip });
  }
  return assigned;
}

/** Whether an instance is a VM or a container with a NIC on a bridge of its host. */
export function isBridgedGuest({ kind, nics }: Pick<Instance, "kind" | "nics">): boolean {
  return (
    (kind === "vm" || kind === "container") && nics.some(({ link, network }) => (link ?? network) !== null)
  );
}
