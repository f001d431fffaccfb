import type { OperationWork } from "#shared/jobs/operation-plan.ts";
import { offsetInSubnet, subnetOf } from "#shared/lib/ip-address.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { findGroup, groupByUuid } from "#shared/registry/queries/host-groups.ts";
import { findNetwork } from "#shared/registry/queries/networks.ts";

import type { ClusterView } from "./cluster-view.ts";

// Job operations on networks. The name of an unknown network or group is passed on, so that the job's error names it.

type View = Pick<ClusterView, "registry">;
type Link = Pick<CommandOf<"network.connect">, "mode" | "link" | "vlan">;

/** Reserves the addresses of the hosts in the subnet, so that no instance gets one, unless `reservesHosts` is false. */
export function createNetwork(
  { registry }: View,
  network: Omit<CommandOf<"network.create">, "type">,
  { reservesHosts = true } = {},
): OperationWork {
  const range = reservesHosts ? subnetOf(network.subnet) : null;
  const hosts = [...registry.members.values()].filter(
    ({ addr }) => range !== null && offsetInSubnet(range, addr) !== null,
  );
  const reserve = [...(network.reserve ?? []), ...hosts.map(({ addr }) => addr)];
  return {
    commands: [{ type: "network.create", ...network, reserve }],
    result: null,
    log: hosts.map(({ name, addr }) => ` - INFO: Reserved IP address of node '${name}' (${addr})`),
  };
}

export function deleteNetwork(view: View, network: string): OperationWork {
  const { uuid = network, links = [] } = findNetwork(view, network) ?? {};
  const groups = links.map(({ group }) => groupByUuid(view.registry, group)?.name).join(", ");
  const warning = ` - WARNING: Network '${network}' is connected to the following node groups: ${groups}`;
  return {
    commands: [{ type: "network.delete", uuid }],
    result: null,
    log: links.length === 0 ? [] : [warning],
  };
}

export function connectNetwork(view: View, network: string, group: string, link: Link): OperationWork {
  return { commands: [{ type: "network.connect", ...idsOf(view, network, group), ...link }], result: null };
}

export function disconnectNetwork(view: View, network: string, group: string): OperationWork {
  return { commands: [{ type: "network.disconnect", ...idsOf(view, network, group) }], result: null };
}

function idsOf(view: View, network: string, group: string) {
  return { uuid: findNetwork(view, network)?.uuid ?? network, group: findGroup(view, group)?.uuid ?? group };
}
