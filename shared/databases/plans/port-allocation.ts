import { reservedPortsOf } from "#shared/instances/reserved-ports.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { HOST_TASK, JOIN_TASK, unfinishedTasks, type JoinTaskParams } from "./provisioning-tasks.ts";
import { claimedPorts } from "#shared/registry/queries/database-claims.ts";

/**
 * Port ranges for replica sets (as in Redis Enterprise) and for their nodes. They are separate because the proxy binds
 * each set's port on every host.
 */
export const SET_PORTS = { first: 10_000, last: 19_999 };
export const NODE_PORTS = { first: 20_000, last: 29_999 };

export function usedPorts(registry: Readonly<RegistryState>): ReadonlySet<number> {
  const used = claimedPorts(registry);
  // Include the ports of databases that are still being created.
  for (const { params } of unfinishedTasks(registry, [HOST_TASK, JOIN_TASK])) {
    // Between its start and its registration, a replica's port is only in the task that forms the set.
    const { port, nodes = [] } = params as Partial<JoinTaskParams>;
    for (const one of [port, ...nodes.map((node) => node.port)]) used.add(Number(one));
  }
  return used;
}

/** Returns a new database's port fields. Null leaves the choice to muster, whose port is private. */
export function portFieldsOf(port: number | null) {
  return { port, ...(port === null && { private_port: true as const }) };
}

interface PortRange {
  readonly first: number;
  readonly last: number;
}

/** Returns the first port that is neither allocated nor used by an agent or another program on any host. */
export function portFor(view: ClusterView, range: PortRange): number | null {
  const { registry } = view;
  const taken = [...registry.members.keys()].flatMap((peer) => liveReportOf(view, peer)?.takenPorts ?? []);
  const [port = null] = freePorts(
    new Set([...usedPorts(registry), ...taken, ...reservedPortsOf(view)]),
    range,
  );
  return port;
}

export function* freePorts(used: ReadonlySet<number>, { first, last }: PortRange): Generator<number> {
  for (let port = first; port <= last; port += 1) if (!used.has(port)) yield port;
}
