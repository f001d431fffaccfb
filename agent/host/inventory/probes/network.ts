import type { NetworkInterfaceInfo } from "node:os";

import ipaddr from "ipaddr.js";

import type { Machine } from "#agent/host/inventory/system-reader.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import type { HostAddress } from "#shared/model/host-facts.ts";
import { isWorkloadDevice } from "#agent/lib/workload-devices.ts";

/** Network interface details are cached because reading the link speed queries each driver. */
const LINK_CACHE_TTL_MS = 60_000;

/** Details of one interface from /sys/class/net. */
export interface Link {
  readonly mac: string | null;
  readonly speedMbps: number | null;
  readonly bridge: boolean;
}

export interface Network {
  readonly addresses: readonly HostAddress[];
  readonly bridges: readonly string[];
}

/**
 * Returns this host's reachable addresses: no link-local ones, and loopback only if there are no others. Sorted by
 * interface and address, so that equal facts compare equal.
 */
export function hostAddresses(
  found: Readonly<Record<string, readonly NetworkInterfaceInfo[] | undefined>>,
  links: ReadonlyMap<string, Link>,
): readonly HostAddress[] {
  const external: HostAddress[] = [];
  const loopback: HostAddress[] = [];
  for (const [name, infos] of Object.entries(found)) {
    const device = deviceOf(name);
    for (const info of infos ?? []) {
      const text = info.address.split("%", 1)[0] ?? "";
      if (!ipaddr.isValid(text)) continue;
      const parsed = ipaddr.parse(text);
      const range = parsed.range();
      if (range === "linkLocal") continue;
      const link = links.get(device);
      const address: HostAddress = {
        address: parsed.toString(),
        format: parsed.kind(),
        if_name: device,
        private: range === "private" || range === "uniqueLocal",
        prefix_length: prefixLength(info, parsed.kind()),
        mac: link?.mac ?? realMac(info.mac),
        speed_mbps: link?.speedMbps ?? null,
        bridge: link?.bridge ?? false,
      };
      (range === "loopback" ? loopback : external).push(address);
    }
  }
  const selected = external.length === 0 ? loopback : external;
  return selected
    .toSorted(
      (a, b) => byText(a.if_name, b.if_name) || byText(a.format, b.format) || byText(a.address, b.address),
    )
    .slice(0, HOST_ADDRESSES_MAX);
}

/** Reads addresses from the OS, and link speeds, bridges and down interfaces from /sys. */
export class NetworkProbe {
  readonly #machine: Machine;
  readonly #monotonicMs: () => number;
  #cache: { readonly atMs: number; readonly links: ReadonlyMap<string, Link> } | null = null;

  constructor(machine: Machine, monotonicMs: () => number) {
    this.#machine = machine;
    this.#monotonicMs = monotonicMs;
  }

  async read(): Promise<Network> {
    const all = await this.#machine.names("/sys/class/net");
    const names = all.filter((name) => !isWorkloadDevice(name)).toSorted(byText);
    const links = await this.#links(names);
    return {
      addresses: hostAddresses(
        Object.fromEntries(
          Object.entries(this.#machine.addresses()).filter(([name]) => !isWorkloadDevice(name)),
        ),
        links,
      ),
      bridges: names.filter((name) => links.get(name)?.bridge === true).slice(0, HOST_ADDRESSES_MAX),
    };
  }

  async #links(names: readonly string[]): Promise<ReadonlyMap<string, Link>> {
    const nowMs = this.#monotonicMs();
    const cached = this.#cache;
    const same = cached?.links.size === names.length && names.every((name) => cached.links.has(name));
    if (cached !== null && same && nowMs - cached.atMs < LINK_CACHE_TTL_MS) return cached.links;
    const links = await readLinks(this.#machine, names);
    this.#cache = { atMs: nowMs, links };
    return links;
  }
}

async function readLinks(machine: Machine, names: readonly string[]): Promise<ReadonlyMap<string, Link>> {
  const links = new Map<string, Link>();
  for (const name of names) {
    const directory = `/sys/class/net/${name}`;
    const speed = Number((await machine.text(`${directory}/speed`)) ?? Number.NaN);
    links.set(name, {
      mac: realMac((await machine.text(`${directory}/address`)) ?? ""),
      speedMbps: speed > 0 ? speed : null, // A network driver reports −1 for an unknown link speed.
      bridge: await machine.exists(`${directory}/bridge`),
    });
  }
  return links;
}

/** An alias such as `eth0:1` is a label on the device before the colon. */
function deviceOf(name: string): string {
  return name.split(":", 1)[0] ?? name;
}

function prefixLength(info: NetworkInterfaceInfo, kind: "ipv4" | "ipv6"): number {
  const given = Number(info.cidr?.split("/")[1] ?? Number.NaN);
  if (Number.isInteger(given)) return given;
  return (
    (ipaddr.isValid(info.netmask) ? ipaddr.parse(info.netmask).prefixLengthFromSubnetMask() : null) ??
    (kind === "ipv4" ? 32 : 128)
  );
}

/** Normalizes a MAC address. Null if missing or all zeros, as for tunnels and loopback. */
function realMac(text: string): string | null {
  return /^[0-9a-f]{2}(:[0-9a-f]{2})+$/i.test(text) && !/^[0:]+$/.test(text) ? text.toLowerCase() : null;
}
