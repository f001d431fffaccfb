import type { IssueObservation } from "#shared/issues/issue-tracking.ts";
import type { NetworkPlan } from "#shared/model/network-plan.ts";
import { blockOf, overlap } from "#shared/model/network-range.ts";
import { hostPortOf } from "#shared/model/published-ports.ts";
import { hasDatabases } from "#shared/registry/queries/databases.ts";
import { memberWithKey } from "#shared/registry/queries/member-networks.ts";
import { publishersOf } from "#shared/registry/queries/publications.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { MachineFacts } from "./machine-facts.ts";

/** A wider route, such as a VPN's to all of 10.0.0.0/8, may leave the workloads' range unused. */
const OCCUPIED_ROUTE_SIZE_MAX = 2 ** 16;

interface Observed {
  readonly state: Readonly<RegistryState>;
  /** The plan that is in force. */
  readonly plan: NetworkPlan | null;
  readonly machine: MachineFacts | null;
  /** Why the last plan could not be carried out. */
  readonly failure: string | null;
  readonly whyNoTunnel: string | null;
  readonly isBlocked: (key: string) => boolean;
}

export function networkIssuesOf(observed: Observed): IssueObservation[] {
  const { state, plan, whyNoTunnel, isBlocked } = observed;
  const failure = observed.failure ?? whyOverlapping(observed) ?? whyUnpublished(observed);
  const hasTraffic = state.members.size > 1 && (hasDatabases(state) || state.instances.size > 0);
  const blocked = plan?.tunnel?.peers.filter(({ key }) => isBlocked(key)) ?? [];
  return [
    ...(failure === null ? [] : [{ kind: "firewall_failed", of: "", why: failure } as const]),
    ...(whyNoTunnel === null || !hasTraffic
      ? []
      : [{ kind: "tunnel_missing", of: "", why: whyNoTunnel } as const]),
    ...blocked.map(({ key, isRouted }): IssueObservation => ({
      kind: "tunnel_blocked",
      of: memberWithKey(state, key)?.peer ?? "",
      why: "",
      ...(!isRouted && { cause: "clear_text" }),
    })),
  ];
}

function whyOverlapping({ plan, machine }: Observed): string | null {
  const routes = machine?.routes.filter(({ size }) => size <= OCCUPIED_ROUTE_SIZE_MAX) ?? [];
  const blocks = plan === null ? [] : [plan.serviceBlock, ...plan.subnets];
  const used = blocks.find((block) => routes.some((route) => overlap(route, blockOf(block))));
  return used === undefined
    ? null
    : `its own routes overlap ${used}; choose another range with the setting workload_network`;
}

function whyUnpublished({ state, machine }: Observed): string | null {
  const taken = publishersOf(state).find(({ publication }) =>
    machine?.listeningPorts.includes(hostPortOf(publication)),
  );
  return taken === undefined
    ? null
    : `another program listens at port ${hostPortOf(taken.publication)}, which ${taken.name} publishes`;
}
