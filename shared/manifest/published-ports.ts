import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { APPLICATION_RANGES, fixedPortOf } from "#shared/instances/fixed-ports.ts";
import { whyReservedPort } from "#shared/instances/reserved-ports.ts";
import { tunnelPortAfter } from "#shared/model/agent-listeners.ts";
import { HTTP_PORT, HTTPS_PORT } from "#shared/model/https.ts";
import { hostPortOf, parsePublish, type Publication, type Publish } from "#shared/model/published-ports.ts";
import { claimedPorts } from "#shared/registry/queries/database-claims.ts";
import { publishedPortsOf } from "#shared/registry/queries/publications.ts";
import { describeSite, sitesOf } from "#shared/registry/queries/sites.ts";
import { groupOnPort } from "#shared/scaling-groups/effective-policies.ts";

interface Workload {
  readonly name: string | undefined;
  /** What it publishes now. */
  readonly publish?: Readonly<Publish> | undefined;
}

/** Returns why a workload cannot publish these ports, or null if it can. What it publishes already stays its own. */
export function whyCannotPublish(
  view: ClusterView,
  publish: Readonly<Publish> = [],
  own: Workload,
): string | null {
  if (publish.length === 0) return null;
  const owners = publishedPortsOf(view.registry);
  const had = new Set(parsePublish(own.publish).map(hostPortOf));
  for (const one of parsePublish(publish).filter((port) => !had.has(hostPortOf(port)))) {
    const owner = owners.get(hostPortOf(one))?.name;
    if (owner !== undefined && owner !== own.name) return `port ${hostPortOf(one)} is published by ${owner}`;
    const rule = owner === undefined ? whyTaken(view, one) : null;
    if (rule !== null) return rule;
  }
  return null;
}

function whyTaken(view: ClusterView, { port, protocol }: Publication): string | null {
  const { registry } = view;
  if (protocol === "udp") {
    const isMeshPort = (one: { readonly port: number; readonly setting: string }): boolean =>
      one.setting === "mesh_listen" && (one.port === port || tunnelPortAfter(one.port) === port);
    const isOwn = registry.members
      .keys()
      .some((peer) => view.membership.view(peer).report?.listeners?.some(isMeshPort));
    return isOwn ? `port ${port}/udp is muster's own; choose another port` : null;
  }
  const range = APPLICATION_RANGES.find(({ first, last }) => port >= first && port <= last);
  if (range !== undefined)
    return `muster chooses the ports from ${range.first} to ${range.last} itself; choose another port`;
  if (claimedPorts(registry).has(port)) return `port ${port} belongs to a database; choose another port`;
  const holder =
    groupOnPort(registry, port) ?? registry.instances.values().find((one) => fixedPortOf(one) === port);
  if (holder !== undefined) return `port ${port} is already the port of ${holder.name}`;
  const [site] = port === HTTP_PORT || port === HTTPS_PORT ? sitesOf(registry) : [];
  return site === undefined
    ? whyReservedPort(view, port)
    : `port ${port} is needed for the https of ${describeSite(site)}`;
}
