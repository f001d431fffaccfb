import { groupOf } from "#shared/registry/queries/groups.ts";
import { freeAddress } from "#shared/registry/queries/networks.ts";
import type { Instance, InstanceNic } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { Network } from "#shared/registry/records/network.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** Locally administered; Ganeti's own default, which clients are told as `mac_prefix`. */
const MAC_PREFIX = "aa:00:00";

/** Stands for any address of the card's network that nobody has. */
export const POOL = "pool";

/** A card as somebody asks for it: without a hardware address it gets one, and with POOL one of its network. */
export type WantedNic = Omit<InstanceNic, "mac"> & { readonly mac: string | null };

/** A card with what its network says of it on its host. An empty link: it is connected to nothing of the host. */
export interface ConnectedCard extends Omit<InstanceNic, "network"> {
  readonly network: Network | undefined;
  readonly mode: string;
  readonly link: string;
  readonly vlan: string;
}

export function connected(
  registry: Readonly<RegistryState>,
  host: Member | null,
  nic: InstanceNic,
): ConnectedCard {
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

/** What a guest's card is given; null: it finds one itself. Only the first of `all` that has a gateway gets that. */
export function fixedAddressOf(
  card: ConnectedCard,
  all: readonly ConnectedCard[],
): { readonly address: string; readonly gateway: string | null } | null {
  const { ip, network, link } = card;
  if (link === "" || ip === null || network === undefined) return null;
  const isWayOut = all.find((one) => one.link !== "" && one.ip !== null && one.network?.gateway) === card;
  return { address: `${ip}/${network.subnet.split("/")[1]}`, gateway: isWayOut ? network.gateway : null };
}

export function nameServersOf(params: Instance["params"]): readonly string[] {
  return (params["dns"] ?? "").split(/[\s,]+/).filter((one) => one !== "");
}

/** With an address for each, made of the card's uuid; no other instance has it. */
export function withMacs(
  { instances }: Pick<RegistryState, "instances">,
  nics: readonly WantedNic[],
): InstanceNic[] {
  const taken = new Set([...instances.values()].flatMap((one) => one.nics.map(({ mac }) => mac)));
  return nics.map((nic) => {
    const mac = nic.mac?.toLowerCase() ?? freeMac(nic.uuid, taken);
    taken.add(mac);
    return { ...nic, mac };
  });
}

/** With an address out of the network for each that wants any; a sentence when one is full. `others`: cards that are to come, too. */
export function withAddresses(
  registry: Pick<RegistryState, "instances" | "networks">,
  nics: readonly WantedNic[],
  others: readonly WantedNic[] = [],
): readonly WantedNic[] | string {
  const given: WantedNic[] = [];
  for (const nic of nics) {
    const network = registry.networks.get(nic.network ?? "");
    if (nic.ip !== POOL || network === undefined) {
      given.push(nic);
      continue;
    }
    // Also those that stand after it and say which one they want.
    const beside = [...others, ...nics, ...given].filter((one) => one.network === network.uuid);
    const taken = beside.flatMap(({ ip }) => (ip === null || ip === POOL ? [] : [ip]));
    const ip = freeAddress(registry, network, taken);
    if (ip === null) return `${network.subnet} is full`;
    given.push({ ...nic, ip });
  }
  return given;
}

function freeMac(uuid: string, taken: ReadonlySet<string>): string {
  const digits = uuid
    .toLowerCase()
    .replaceAll(/[^0-9a-f]/g, "")
    .padEnd(6, "0");
  const tries = Array.from({ length: digits.length - 5 }, (_, at) => {
    const [one, two, three] = [0, 2, 4].map((from) => digits.slice(at + from, at + from + 2));
    return `${MAC_PREFIX}:${one}:${two}:${three}`;
  });
  return tries.find((mac) => !taken.has(mac)) ?? (tries[0] as string);
}
