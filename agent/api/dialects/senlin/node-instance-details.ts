import type { Queries } from "#agent/api/ports.ts";
import { instanceView, visibleParamsOf, type InstanceView } from "#shared/instances/status-views.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

import { timeOf } from "./response-views.ts";
import { wholeVcpusOf } from "#shared/model/vcpus.ts";

/** Status names of OpenStack Compute, which clients expect in node details. */
const STATUSES: Readonly<Partial<Record<InstanceView["status"], string>>> = {
  running: "ACTIVE",
  ADMIN_down: "SHUTOFF",
  ADMIN_offline: "SHUTOFF",
  USER_down: "SHUTOFF",
};

/** Describes the instance behind a Senlin node; empty if it has none. */
export function toDetails(
  { registry, membership, logins }: Queries,
  { instance, port }: GroupNode,
  showsSecrets: boolean,
): object {
  const known = registry.instances.get(instance);
  if (known === undefined) return {};
  const { host, status } = instanceView({ registry, membership }, known);
  const { memory, vcpus } = known;
  return {
    addresses: host === null ? {} : { host: [{ addr: host.addr, port, version: ipVersionOf(host.addr) }] },
    created_at: timeOf(known.createdAt),
    flavor: `${wholeVcpusOf({ vcpus })}x${memory.max}`,
    host: host?.name ?? null,
    id: known.uuid,
    image: known.system,
    metadata: visibleParamsOf(known, showsSecrets ? logins.cipher : null),
    name: known.name,
    status: STATUSES[status] ?? "ERROR",
    updated_at: timeOf(known.changedAt),
  };
}

function ipVersionOf(address: string): 4 | 6 {
  return address.includes(":") ? 6 : 4;
}
