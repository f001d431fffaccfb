import type { Instance } from "#shared/registry/records/instance.ts";
import { fixedAddressOf, nameServersOf, type ConnectedCard } from "./cards.ts";

// What cloud-init finds on a disk with the label CIDATA (its documentation: "NoCloud"). JSON is YAML, and keeps users' text text.

type Seeded = Pick<Instance, "uuid" | "name" | "installed" | "params"> & {
  readonly cards: readonly ConnectedCard[];
};

/** The files by their names. Of its parameters these count: `user_data`, as it is; `ssh_key`, one on each line; `dns`, addresses with commas. */
export function seedFiles({
  uuid,
  name,
  installed,
  params,
  cards,
}: Seeded): Readonly<Record<string, string>> {
  const keys = (params["ssh_key"] ?? "").split(/[\r\n]+/).flatMap((one) => one.trim() || []);
  // Another id makes cloud-init begin anew.
  const meta = { "instance-id": `${uuid}-${installed}`, "local-hostname": name, "public-keys": keys };
  const dns = nameServersOf(params);
  const ethernets = cards.map((card, place) => [`eth${place}`, ethernetOf(card, dns, cards)] as const);
  return {
    "meta-data": `${JSON.stringify(meta)}\n`,
    "user-data": params["user_data"] ?? "#cloud-config\n{}\n",
    "network-config": `${JSON.stringify({ version: 2, ethernets: Object.fromEntries(ethernets) })}\n`,
  };
}

function ethernetOf(card: ConnectedCard, dns: readonly string[], all: readonly ConnectedCard[]): object {
  const match = { macaddress: card.mac };
  const fixed = fixedAddressOf(card, all);
  if (fixed === null) return { match, dhcp4: true };
  return {
    match,
    addresses: [fixed.address],
    ...(fixed.gateway !== null && { routes: [{ to: "0.0.0.0/0", via: fixed.gateway }] }),
    ...(dns.length > 0 && { nameservers: { addresses: dns } }),
  };
}
