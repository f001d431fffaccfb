import { formatIpv4, offsetInSubnet, subnetOf, type Subnet } from "#shared/lib/ip-address.ts";

// The workloads' range is a /12, in slots of 1,024 addresses. The first four hold the services' virtual addresses, and
// each host has one of the others. agent/privileged/network/literals.ts accepts only such blocks.

const RANGE_SIZE = 2 ** 20;
const SLOT_SIZE = 1024;
const SERVICE_SLOTS = 4;
const HOST_SUBNETS_MAX = RANGE_SIZE / SLOT_SIZE - SERVICE_SLOTS;

/** Without the setting `workload_network`, a cluster takes the first of these that its hosts do not use. */
const CANDIDATES = [
  "10.208.0.0/12",
  "10.176.0.0/12",
  "10.144.0.0/12",
  "172.16.0.0/12",
  "100.112.0.0/12",
] as const;
const PRIVATE_RANGES = ["10.0.0.0/8", "172.16.0.0/12", "100.64.0.0/10"];

export const blockOf = (text: string): Subnet => subnetOf(text) ?? { first: 0, size: 0 };

export const overlap = (a: Subnet, b: Subnet): boolean =>
  a.first < b.first + b.size && b.first < a.first + a.size;

export function isWorkloadRange(text: string): boolean {
  const range = blockOf(text);
  return range.size === RANGE_SIZE && PRIVATE_RANGES.some((one) => overlap(range, blockOf(one)));
}

export function chooseRange(used: readonly Subnet[]): string {
  return CANDIDATES.find((one) => !used.some((other) => overlap(blockOf(one), other))) ?? CANDIDATES[0];
}

const startOf = (subnet: string): number => blockOf(subnet).first - (blockOf(subnet).first % RANGE_SIZE);

export const rangeOf = (subnet: string): string => `${formatIpv4(startOf(subnet))}/12`;
export const serviceBlockOf = (subnet: string): string => `${formatIpv4(startOf(subnet))}/20`;
export const gatewayOf = (subnet: string): string => formatIpv4(blockOf(subnet).first + 1);

/** Whether an address is a container's, on any host of the range that `subnet` is in. */
export function isContainerAddress(subnet: string, address: string): boolean {
  const offset = offsetInSubnet(blockOf(rangeOf(subnet)), address);
  return offset !== null && offset % SLOT_SIZE > 1;
}

/** Returns the subnet that a host's uid suggests, or the next free one. Null if the range is full. */
export function subnetFor(range: string, uid: number, taken: ReadonlySet<string> = new Set()): string | null {
  for (let step = 0; step < HOST_SUBNETS_MAX; step += 1) {
    const slot = SERVICE_SLOTS + ((Math.max(uid - 1, 0) + step) % HOST_SUBNETS_MAX);
    const subnet = `${formatIpv4(blockOf(range).first + slot * SLOT_SIZE)}/22`;
    if (!taken.has(subnet)) return subnet;
  }
  return null;
}

/** Returns a free address of a block, other than its first two and its last. `hash` picks where the search starts. */
export function freeAddressIn(block: string, hash: number, taken: ReadonlySet<string>): string | null {
  const { first, size } = blockOf(block);
  for (let step = 0; step < size - 3; step += 1) {
    const address = formatIpv4(first + 2 + ((hash + step) % (size - 3)));
    if (!taken.has(address)) return address;
  }
  return null;
}
