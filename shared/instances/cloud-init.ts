import type { Instance } from "#shared/registry/records/instance.ts";
import { fixedAddressOf, nameServersOf, type ResolvedNic } from "./nics.ts";

// Contents of cloud-init's CIDATA seed disk (its documentation: "NoCloud"). JSON is valid YAML and safely quotes user
// input.

type SeedInput = Pick<Instance, "uuid" | "name" | "installed" | "params"> & {
  readonly resolvedNics: readonly ResolvedNic[];
};

/** What a guest takes over from its host. */
export interface HostNetwork {
  /** The name servers for a guest without the `dns` parameter. */
  readonly nameServers: readonly string[];
  /** The MTU of each bridged NIC's bridge, by the NIC's UUID. */
  readonly mtus?: ReadonlyMap<string, number>;
}

/** By default, cloud-init configures the network at the first boot only, so a changed address would never apply. */
const VENDOR_DATA = { updates: { network: { when: ["boot-new-instance", "boot"] } } };

/** Builds cloud-init seed files from `user_data` (verbatim), `ssh_key` (one per line), `dns` (comma-separated). */
export function seedFiles(
  input: SeedInput,
  host: HostNetwork = { nameServers: [] },
): Readonly<Record<string, string>> {
  const { uuid, name, installed, params, resolvedNics: nics } = input;
  const keys = (params["ssh_key"] ?? "").split(/[\r\n]+/).flatMap((one) => one.trim() || []);
  // A reinstall changes the instance ID, which makes cloud-init run again.
  const meta = { "instance-id": `${uuid}-${installed}`, "local-hostname": name, "public-keys": keys };
  const dns = params["dns"] === undefined ? host.nameServers : nameServersOf(params);
  const ethernets = nics.map(
    (nic, index) =>
      [`eth${index}`, { ...ethernetOf(nic, dns, nics), mtu: host.mtus?.get(nic.uuid) }] as const,
  );
  return {
    "meta-data": `${JSON.stringify(meta)}\n`,
    "user-data": params["user_data"] ?? "#cloud-config\n{}\n",
    "vendor-data": `#cloud-config\n${JSON.stringify(VENDOR_DATA)}\n`,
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
