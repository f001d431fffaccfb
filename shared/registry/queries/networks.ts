import { parseIpv4, formatIpv4, offsetInSubnet, subnetOf, type Subnet } from "#shared/lib/ip-address.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { Instance, InstanceNic } from "#shared/registry/records/instance.ts";
import type { Network } from "#shared/registry/records/network.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";

type State = Pick<RegistryState, "networks">;
type InstanceState = Pick<RegistryState, "instances">;

/** Ganeti's limits on network size; each response includes a map of all addresses. */
const ADDRESSES_MIN = 4;
const ADDRESSES_MAX = 2 ** 16;

/** A locally administered MAC address prefix. It is Ganeti's default, reported to clients as `mac_prefix`. */
const MAC_PREFIX = "aa:00:00";

export function networksByName({ networks }: State): readonly Network[] {
  return [...networks.values()].toSorted((a, b) => byText(a.name, b.name));
}

/** Parses the subnet of a stored, already validated network. */
export function subnetIn({ subnet }: Pick<Network, "subnet">): Subnet {
  return subnetOf(subnet) ?? { first: 0, size: 0 };
}

/** Returns the addresses that are never assigned to instances, ascending. */
export function reservedAddresses(
  network: Pick<Network, "subnet" | "gateway" | "reserved">,
): readonly string[] {
  const { first, size } = subnetIn(network);
  const all = [first, first + size - 1, ...[...network.reserved, network.gateway ?? ""].map(parseIpv4)];
  return sortedAddresses(all.filter((one) => one !== null));
}

export function instancesIn(state: InstanceState, network: string): readonly Instance[] {
  return [...byNetwork(state.instances).get(network)].sort((a, b) => byText(a.name, b.name));
}

const byAddress = defineIndex(({ nics }: Instance) =>
  nics.map(({ network, ip }) => network && ip && `${network} ${ip}`),
);
const byNetwork = defineIndex(({ nics }: Instance) => nics.map(({ network }) => network));
const byMac = defineIndex(({ nics }: Instance) => nics.map(({ mac }) => mac));
/** Groups instances by the blocks of consecutive addresses that they use, so that a search can skip a full block. */
const byBlock = defineIndex(({ nics }: Instance) => nics.map(blockOf));
const BLOCK_ADDRESSES = 64;

function blockOf({ network, ip }: Pick<InstanceNic, "network" | "ip">): string | null {
  const address = network === null || ip === null ? null : parseIpv4(ip);
  return address === null ? null : `${network} ${Math.floor(address / BLOCK_ADDRESSES)}`;
}

/** Returns the addresses of a block that no instance has, ascending. */
function unusedIn(users: ReadonlySet<Instance>, block: string): readonly number[] {
  const at = block.lastIndexOf(" ");
  const [network, first] = [block.slice(0, at), Number(block.slice(at + 1)) * BLOCK_ADDRESSES];
  const used = new Set(
    [...users].flatMap(({ nics }) => nics.map((nic) => nic.network === network && nic.ip)),
  );
  return Array.from({ length: BLOCK_ADDRESSES }, (_, i) => first + i).filter(
    (one) => !used.has(formatIpv4(one)),
  );
}

/** Returns a network's first free IP address, or null. `taken` lists addresses about to be assigned. */
export function freeAddress(state: InstanceState, network: Network, taken: readonly string[]): string | null {
  const { first, size } = subnetIn(network);
  const used = new Set([...reservedAddresses(network), ...taken]);
  const isFree = (one: number): boolean => one >= first && one < first + size && !used.has(formatIpv4(one));
  const blocks = byBlock(state.instances);
  for (let block = Math.floor(first / BLOCK_ADDRESSES); block * BLOCK_ADDRESSES < first + size; block += 1) {
    const found = blocks.summary(`${network.uuid} ${block}`, unusedIn).find(isFree);
    if (found !== undefined) return formatIpv4(found);
  }
  return null;
}

/** Derives an unused MAC address from a NIC's UUID. `taken` lists addresses about to be assigned. */
export function freeMac({ instances }: InstanceState, uuid: string, taken: readonly string[]): string {
  const digits = uuid
    .toLowerCase()
    .replaceAll(/[^0-9a-f]/g, "")
    .padEnd(6, "0");
  const tries = Array.from({ length: digits.length - 5 }, (_, at) => {
    const [one, two, three] = [0, 2, 4].map((from) => digits.slice(at + from, at + from + 2));
    return `${MAC_PREFIX}:${one}:${two}:${three}`;
  });
  return tries.find((mac) => !taken.includes(mac) && !byMac(instances).has(mac)) ?? (tries[0] as string);
}

export function validateNicAddresses(
  state: InstanceState & State,
  { uuid, nics }: Pick<Instance, "uuid" | "nics">,
): string | null {
  for (const { network: id, ip } of nics) {
    const network = id === null ? undefined : state.networks.get(id);
    if (network === undefined || ip === null) continue;
    if (offsetInSubnet(subnetIn(network), ip) === null) return `${network.subnet} does not contain ${ip}`;
    const [owner] = byAddress(state.instances).get(`${id} ${ip}`);
    if (owner !== undefined && owner.uuid !== uuid) return `${owner.name} has the address ${ip}`;
    if (reservedAddresses(network).includes(ip)) return `the address ${ip} is reserved`;
  }
  return null;
}

export function validateNetwork(
  network: Pick<Network, "subnet" | "gateway" | "reserved" | "macPrefix">,
): string | null {
  const { subnet, gateway, reserved, macPrefix } = network;
  const found = subnetOf(subnet);
  if (found === null) return `${subnet} is not an IPv4 subnet such as 192.0.2.0/24`;
  if (found.size < ADDRESSES_MIN) return `${subnet} is too small; it must be a /30 at least`;
  if (found.size > ADDRESSES_MAX) return `${subnet} is too big; it may be a /16 at most`;
  const outside = [...(gateway === null ? [] : [gateway]), ...reserved].find(
    (address) => offsetInSubnet(found, address) === null,
  );
  if (outside !== undefined) return `${subnet} does not contain ${outside}`;
  if (macPrefix !== null && !/^(?:[\da-f]{2}:){2}[\da-f]{2}$/.test(macPrefix))
    return `${macPrefix} is not a MAC address prefix, such as aa:00:01`;
  return null;
}

export function sortedAddresses(addresses: readonly number[]): string[] {
  return [...new Set(addresses)].toSorted((a, b) => a - b).map(formatIpv4);
}

/** Finds a network by name or UUID. */
export function findNetwork({ registry }: { readonly registry: State }, text: string): Network | undefined {
  return registry.networks.values().find(({ name }) => name === text) ?? registry.networks.get(text);
}

/** The positions in a network's subnet of the addresses that are reserved or in use. */
export function takenOffsets(state: InstanceState, network: Network): ReadonlySet<number | null> {
  const nics = instancesIn(state, network.uuid).flatMap((one) => one.nics);
  const addresses = [
    ...reservedAddresses(network),
    ...nics.flatMap((nic) => (nic.network === network.uuid && nic.ip) || []),
  ];
  const range = subnetIn(network);
  return new Set(addresses.map((address) => offsetInSubnet(range, address)));
}
