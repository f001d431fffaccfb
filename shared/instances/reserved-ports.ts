import type { MemberId } from "#shared/lib/ids.ts";
import { canonicalAddress, isWildcard } from "#shared/lib/ip-address.ts";
import type { AgentListener } from "#shared/model/agent-listeners.ts";
import { hostPortOf } from "#shared/model/published-ports.ts";
import { publishedPortsOf } from "#shared/registry/queries/publications.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { ClusterView } from "./cluster-view.ts";
import { fixedPortOf } from "./fixed-ports.ts";

/** A host on which a workload would listen, and the address if it is known. */
interface Place {
  readonly peer: MemberId;
  readonly address?: string;
}

/** A host that is down gets its ports back when it returns. */
function listenersOf({ membership }: ClusterView, peer: MemberId): readonly AgentListener[] {
  return membership.view(peer).report?.listeners ?? [];
}

/** Returns the TCP ports of all agents, and those that containers publish. */
export function reservedPortsOf(view: ClusterView): readonly number[] {
  const published = publishedPortsOf(view.registry)
    .values()
    .map(({ publication }) => publication);
  return [
    ...view.registry.members.keys().flatMap((peer) => listenersOf(view, peer)),
    ...published.filter(({ protocol }) => protocol === "tcp"),
  ].map(({ port }) => port);
}

/** Returns why a workload cannot have a port because an agent or a `publish` does, or null. By default, it needs it on all hosts. */
export function whyReservedPort(
  view: ClusterView,
  port: number | null,
  places: Iterable<Place> = view.registry.members.values().map(({ peer }) => ({ peer })),
): string | null {
  if (port === null) return null;
  const publisher = publishedPortsOf(view.registry).get(hostPortOf({ port, protocol: "tcp" }));
  if (publisher !== undefined) return `port ${port} is published by ${publisher.name}; choose another port`;
  for (const { peer, address = "::" } of places) {
    const own = listenersOf(view, peer).find((one) => one.port === port && overlap(one.address, address));
    if (own !== undefined)
      return `port ${port} is muster's own on ${nameOf(view.registry, peer)} (the setting ${own.setting}); choose another port`;
  }
  return null;
}

/** The same for the fixed port of an instance, which may run on any host of `among`. */
export function whyReservedPortOfInstance(
  view: ClusterView,
  instance: Parameters<typeof fixedPortOf>[0],
  among?: ReadonlySet<MemberId>,
): string | null {
  return whyReservedPort(
    view,
    fixedPortOf(instance),
    among?.values().map((peer) => ({ peer })),
  );
}

const overlap = (a: string, b: string): boolean =>
  isWildcard(a) || isWildcard(b) || canonicalAddress(a) === canonicalAddress(b);
