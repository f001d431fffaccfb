import type { Instance } from "#shared/registry/records/instance.ts";
import type { ConnectedCard } from "./cards.ts";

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
  const keys = listIn(params["ssh_key"], /[\r\n]+/);
  // Another id makes cloud-init begin anew.
  const meta = { "instance-id": `${uuid}-${installed}`, "local-hostname": name, "public-keys": keys };
  const dns = listIn(params["dns"], /[\s,]+/);
  const ethernets = cards.map((card, place) => [`eth${place}`, ethernetOf(card, dns, cards)] as const);
  return {
    "meta-data": `${JSON.stringify(meta)}\n`,
    "user-data": params["user_data"] ?? "#cloud-config\n{}\n",
    "network-config": `${JSON.stringify({ version: 2, ethernets: Object.fromEntries(ethernets) })}\n`,
  };
}

function ethernetOf(card: ConnectedCard, dns: readonly string[], all: readonly ConnectedCard[]): object {
  const { mac, ip, network, link } = card;
  const match = { macaddress: mac };
  // Without a link it is on a network of its own, which gives it an address.
  if (link === "" || ip === null || network === undefined) return { match, dhcp4: true };
  const isWayOut = all.find((one) => one.link !== "" && one.ip !== null && one.network?.gateway) === card;
  return {
    match,
    addresses: [`${ip}/${network.subnet.split("/")[1]}`],
    ...(isWayOut && { routes: [{ to: "0.0.0.0/0", via: network.gateway }] }),
    ...(dns.length > 0 && { nameservers: { addresses: dns } }),
  };
}

function listIn(text: string | undefined, between: RegExp): readonly string[] {
  return (text ?? "").split(between).flatMap((one) => one.trim() || []);
}
