import type { Instance } from "#shared/registry/records/instance.ts";
import { fixedAddressOf, nameServersOf, type ResolvedNic } from "./nics.ts";

// Contents of cloud-init's CIDATA seed disk (its documentation: "NoCloud"). JSON is valid YAML and safely quotes user
// input.

type SeedInput = Pick<Instance, "uuid" | "name" | "installed" | "params"> & {
  readonly cards: readonly ResolvedNic[];
};

/** Builds cloud-init seed files from `user_data` (verbatim), `ssh_key` (one per line), `dns` (comma-separated). */
export function seedFiles(input: SeedInput): Readonly<Record<string, string>> {
  const { uuid, name, installed, params, cards } = input;
  const keys = (params["ssh_key"] ?? "").split(/[\r\n]+/).flatMap((one) => one.trim() || []);
  // A reinstall changes the instance ID, which makes cloud-init run again.
  const meta = { "instance-id": `${uuid}-${installed}`, "local-hostname": name, "public-keys": keys };
  const dns = nameServersOf(params);
  const ethernets = cards.map((nic, index) => [`eth${index}`, ethernetOf(nic, dns, cards)] as const);
  return {
    "meta-data": `${JSON.stringify(meta)}\n`,
    "user-data": params["user_data"] ?? "#cloud-config\n{}\n",
    "network-config": `${JSON.stringify({ version: 2, ethernets: Object.fromEntries(ethernets) })}\n`,
  };
}

function ethernetOf(nic: ResolvedNic, dns: readonly string[], all: readonly ResolvedNic[]): object {
  const match = { macaddress: nic.mac };
  const fixed = fixedAddressOf(nic, all);
  if (fixed === null) return { match, dhcp4: true };
  return {
    match,
    addresses: [fixed.address],
    ...(fixed.gateway !== null && { routes: [{ to: "0.0.0.0/0", via: fixed.gateway }] }),
    ...(dns.length > 0 && { nameservers: { addresses: dns } }),
  };
}
