import { Type } from "typebox";

import {
  described,
  each,
  Integer,
  object,
  orNull,
  Text,
  Texts,
  type Documented,
} from "#agent/api/openapi/operation.ts";
import type { Queries } from "#agent/api/ports.ts";
import { groupByUuid } from "#shared/registry/queries/host-groups.ts";
import {
  instancesIn,
  networksByName,
  reservedAddresses,
  subnetIn,
  takenOffsets,
} from "#shared/registry/queries/networks.ts";
import type { Network } from "#shared/registry/records/network.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

import { toSeconds } from "./python-json.ts";
import { RECORD_FIELDS } from "./operation-docs.ts";

type Registry = Pick<Queries, "registry">;

export const NetworkView = object({
  ...RECORD_FIELDS,
  network: Text,
  ...each("gateway network6 gateway6 mac_prefix", orNull(Text)),
  ...each("free_count reserved_count", Integer),
  map: described(Text, "One character per address: `X` reserved, `.` free."),
  group_list: described(Type.Array(Texts), "Connected node groups, each with its mode, link and VLAN."),
  inst_list: Texts,
  external_reservations: Text,
});

export function allNetworks({ registry }: Registry) {
  return networksByName(registry).map((network) => toNetwork({ registry }, network));
}

export function toNetwork({ registry }: Registry, network: Network) {
  const { name, subnet, gateway, subnet6, gateway6, macPrefix, links, tags, uuid } = network;
  const reserved = reservedAddresses(network);
  const range = subnetIn(network);
  const taken = takenOffsets(registry, network);
  return {
    name,
    network: subnet,
    gateway,
    network6: subnet6,
    gateway6,
    mac_prefix: macPrefix,
    free_count: range.size - taken.size,
    reserved_count: taken.size,
    map: Array.from({ length: range.size }, (_, offset) => (taken.has(offset) ? "X" : ".")).join(""),
    group_list: links.map(({ group, mode, link, vlan }) => [
      groupByUuid(registry, group)?.name ?? group,
      mode,
      link,
      vlan,
    ]),
    inst_list: instancesIn(registry, uuid).map((instance) => instance.name),
    external_reservations: reserved.join(", "),
    ctime: toSeconds(network.createdAt),
    mtime: toSeconds(network.changedAt),
    uuid,
    serial_no: versionOf(registry, "networks", uuid) ?? 1,
    tags,
  } satisfies Documented<typeof NetworkView>;
}
