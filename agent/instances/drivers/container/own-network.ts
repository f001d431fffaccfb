import { isIPv4 } from "node:net";

import type { AssignedPorts, LaunchSpec } from "#agent/instances/drivers/driver-interface.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { requestedPortOf } from "#shared/instances/fixed-ports.ts";
import { containerPortsOf, hasOwnNetwork } from "#shared/model/container-network.ts";

/** Returns the container that a runner is to start, with its own network once its ports are known. */
export function containerOf(launch: LaunchSpec, assigned: AssignedPorts): Container | undefined {
  const { program: { container } = {}, privateAddress = null, names = [] } = launch;
  // A container that was attached to a bridge later has its own ports there.
  if (container === undefined || container.cards.length > 0 || !hasOwnNetwork(launch)) return container;
  const [first = assigned.port, ...further] = containerPortsOf(launch);
  const ports = [
    { address: requestedPortOf(launch) === null ? privateAddress : null, port: assigned.port, to: first },
    ...further.map((to) => ({ address: privateAddress, port: assigned.furtherPorts?.[to] ?? 0, to })),
  ];
  const addresses = [...ports, ...names.map(({ to }) => to)].flatMap(({ address }) => address ?? []);
  if (!addresses.every((address) => isIPv4(address)))
    throw new Error("a container's own network is IPv4, but this host's cluster address is not");
  return { ...container, network: { ports, names } };
}
