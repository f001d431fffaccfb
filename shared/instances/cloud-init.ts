import type { Instance } from "#shared/registry/records/instance.ts";
import { fixedAddressOf, nameServersOf, type ConnectedCard } from "./cards.ts";

// Contents of cloud-init's CIDATA seed disk (its documentation: "NoCloud"). JSON is valid YAML and safely quotes user
// input.

type Seeded = Pick<Instance, "uuid" | "name" | "installed" | "params"> & {
  readonly cards: readonly ConnectedCard[];
};

/**
 * Returns the seed files by name. Uses the parameters `user_data` (verbatim), `ssh_key` (one per line) and `dns`
 * (comma-separated).
 */
export function seedFiles({
  uuid,
  name,
  installed,
  params,
  cards,
}: Seeded): Readonly<Record<string, string>> {
  const keys = (params["ssh_key"] ?? "").split(/[\r\n]+/).flatMap((one) => one.trim() || []);
  // A reinstall changes the instance ID, which makes cloud-init run again.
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
