import { Type, type Static } from "typebox";

import { requestedPortOf } from "#shared/instances/fixed-ports.ts";
import { offsetInSubnet } from "#shared/lib/ip-address.ts";
import { containerPortsOf } from "#shared/model/container-network.ts";
import type { FurtherPorts } from "#shared/model/instance-reports.ts";
import { blockOf, freeAddressIn, serviceBlockOf } from "#shared/model/network-range.ts";
import { fnv1a52 } from "#shared/registry/fnv-hash.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

/** What a container got at its last start on this host. */
const Attachment = Type.Object({
  address: Type.String(),
  ports: Type.Array(Type.Object({ port: Type.Integer(), to: Type.Integer(), isPrivate: Type.Boolean() })),
  /** The virtual address of each name in its `uses`. */
  services: Type.Record(Type.String(), Type.String()),
});
export type Attachment = Static<typeof Attachment>;

/** A host's attachments, by instance. */
export const Attachments = Type.Record(Type.String(), Attachment);
export type Attachments = Readonly<Static<typeof Attachments>>;

export const isIn = (block: string, address: string): boolean =>
  offsetInSubnet(blockOf(block), address) !== null;

/** Returns the host's ports that lead to a container. The first leads to its `PORT`. */
export function forwardedPortsOf(
  instance: Instance,
  { port, furtherPorts = {} }: { readonly port: number; readonly furtherPorts?: FurtherPorts },
): Attachment["ports"] {
  const [first = port, ...further] = containerPortsOf(instance);
  return [
    { port, to: first, isPrivate: requestedPortOf(instance) === null },
    ...further.map((to) => ({ port: furtherPorts[to] ?? 0, to, isPrivate: true })),
  ];
}

/**
 * Attaches a container, which takes its ports from any stopped one. Addresses derive from hashes: a container gets its
 * former one again, a released one is seldom reused soon, and a name has the same on all hosts unless two collide.
 * Throws if no address is left.
 */
export function withAttachment(
  before: Attachments,
  subnet: string,
  {
    uuid,
    ports,
    uses,
  }: Pick<Attachment, "ports"> & { readonly uuid: string; readonly uses: readonly string[] },
): Attachments {
  const claimed = new Set(ports.map(({ port }) => port));
  const others = Object.entries(before)
    .filter(([id, { address }]) => id !== uuid && isIn(subnet, address))
    .map(([id, one]) => [id, { ...one, ports: one.ports.filter(({ port }) => !claimed.has(port)) }] as const);
  const allocate = (block: string, key: string, taken: Iterable<string>): string => {
    const address = freeAddressIn(block, fnv1a52(key), new Set(taken));
    if (address === null) throw new Error(`this host has no free address in ${block}`);
    return address;
  };
  const services = new Map(others.flatMap(([, one]) => Object.entries(one.services)));
  for (const name of uses)
    if (!services.has(name)) services.set(name, allocate(serviceBlockOf(subnet), name, services.values()));
  const own = {
    address: allocate(
      subnet,
      uuid,
      others.map(([, { address }]) => address),
    ),
    ports,
    services: Object.fromEntries([...services].filter(([name]) => uses.includes(name))),
  };
  return Object.fromEntries([...others, [uuid, own]]);
}
