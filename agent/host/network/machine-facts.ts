import { readFile } from "node:fs/promises";
import { endianness } from "node:os";

import { hasNetworkTools, whyNoTunnelTools } from "#agent/host/programs/network-tools.ts";
import { allListeners, boundUdpPorts } from "#agent/host/supervision/listening-sockets.ts";
import { isWorkloadDevice } from "#agent/lib/workload-devices.ts";
import { UNIT_USERS } from "#agent/privileged/unit-users.ts";
import { INSTANCE_PORTS } from "#shared/instances/fixed-ports.ts";
import type { Subnet } from "#shared/lib/ip-address.ts";
import { hostPortOf } from "#shared/model/published-ports.ts";

/** What the workloads' network must know about this machine. */
export interface MachineFacts {
  readonly hasFirewall: boolean;
  readonly whyNoTunnel: string | null;
  /** The MTU of the NIC that has the cluster address. */
  readonly nicMtu: number;
  readonly routes: readonly Subnet[];
  /** The first name server on loopback. */
  readonly resolver: string | null;
  /** The ports of the instances' range at which other users' programs listen. */
  readonly foreignPorts: readonly number[];
  /** All ports with a listener, such as `53/udp`. */
  readonly listeningPorts: readonly string[];
}

const ETHERNET_MTU = 1500;
/** A wider route, such as either half of a VPN's default one, says nothing about the addresses in use. */
const ROUTE_SIZE_MAX = 2 ** 24;

const read = (path: string): Promise<string> => readFile(path, "utf8").catch(() => "");

export async function readMachineFacts(nic: string | undefined): Promise<MachineFacts> {
  const [mtu, routes, resolvers, listeners, udpPorts] = await Promise.all([
    nic === undefined ? "" : read(`/sys/class/net/${nic}/mtu`),
    read("/proc/net/route"),
    read("/etc/resolv.conf"),
    allListeners(),
    boundUdpPorts(),
  ]);
  const isForeign = (uid: number): boolean => uid !== process.getuid?.() && uid < UNIT_USERS.first;
  const [, resolver = null] = /^\s*nameserver\s+(127(?:\.\d{1,3}){3}|0\.0\.0\.0)\b/m.exec(resolvers) ?? [];
  return {
    hasFirewall: hasNetworkTools(),
    whyNoTunnel: whyNoTunnelTools(),
    nicMtu: Number(mtu) || ETHERNET_MTU,
    routes: parseRoutes(routes),
    resolver: resolver === "0.0.0.0" ? "127.0.0.1" : resolver,
    listeningPorts: [
      ...listeners.map(({ port }) => hostPortOf({ port, protocol: "tcp" })),
      ...udpPorts.map((port) => hostPortOf({ port, protocol: "udp" })),
    ],
    foreignPorts: listeners.flatMap(({ port, uid }) =>
      isForeign(uid) && port >= INSTANCE_PORTS.first && port <= INSTANCE_PORTS.last ? port : [],
    ),
  };
}

/** Reads /proc/net/route, without muster's own routes. */
function parseRoutes(table: string): Subnet[] {
  const numberOf = (hex: string): number =>
    Buffer.from(hex.padStart(8, "0"), "hex")[`readUInt32${endianness()}`]();
  return table
    .trim()
    .split("\n")
    .slice(1)
    .flatMap((line) => {
      const [device = "", destination = "", , , , , , mask = ""] = line.split("\t");
      const size = 2 ** 32 - numberOf(mask);
      return device === "*" || isWorkloadDevice(device) || size > ROUTE_SIZE_MAX
        ? []
        : { first: numberOf(destination), size };
    });
}
