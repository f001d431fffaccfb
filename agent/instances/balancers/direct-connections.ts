import { stat } from "node:fs/promises";

import { connectionsOf } from "#agent/host/supervision/listening-sockets.ts";
import { ProcessTrees } from "#agent/host/supervision/process-tree.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { containerPortsOf } from "#shared/model/container-network.ts";
import { isContainerAddress } from "#shared/model/network-range.ts";
import { nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import { backendOf, type Backend } from "#shared/scaling-groups/balancer-backends.ts";

// A container calls another by name without a load balancer, so only the called one's host sees their connections.

export interface DirectConnectionDeps {
  readonly self: MemberId;
  readonly registry: Pick<Registry, "state">;
  readonly host: { pidOf(uuid: string): Promise<number | null> };
  readonly network: Pick<InstanceNetwork, "subnet" | "catchUp">;
}

/**
 * Returns this host's leaving containers of a group to which others have a connection at a declared port. By then, this
 * host opens no new one to any leaving container.
 */
export async function directlyBusyBackends(
  { self, registry: { state }, host, network }: DirectConnectionDeps,
  group: string,
): Promise<readonly Backend[]> {
  await network.catchUp();
  const busy: Backend[] = [];
  for (const node of nodesOfCluster(state, group)) {
    const [instance, backend, { subnet }] = [
      state.instances.get(node.instance),
      backendOf(state, node),
      network,
    ];
    if (node.leaving === null || instance?.host !== self || backend === null || subnet === null) continue;
    const ports = containerPortsOf(instance);
    const leader = ports.length === 0 ? null : await host.pidOf(instance.uuid);
    const connections = leader === null ? [] : await connectionsInside(leader);
    if (connections.some(({ port, peer }) => ports.includes(port) && isContainerAddress(subnet, peer)))
      busy.push(backend);
  }
  return busy;
}

/** The launcher stays in the host's network namespace. The files of each namespace have inodes of their own. */
async function connectionsInside(leader: number): ReturnType<typeof connectionsOf> {
  const namespaceOf = async (pid: number) => (await stat(`/proc/${pid}/net/tcp`).catch(() => null))?.ino;
  const outside = await namespaceOf(process.pid);
  for (const { pid } of await new ProcessTrees().of(new Set([leader])))
    if (((await namespaceOf(pid)) ?? outside) !== outside) return connectionsOf(pid);
  return [];
}
