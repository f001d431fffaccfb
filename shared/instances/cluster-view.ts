import type { MemberId } from "#shared/lib/ids.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";

interface HostView {
  readonly report: {
    readonly facts: HostFacts;
    readonly instances?: HostInstances;
    readonly engines?: readonly string[];
    readonly releases?: Readonly<Record<string, EngineRelease>>;
    readonly takenPorts?: readonly number[];
  } | null;
  readonly liveness: "alive" | "suspect" | "dead" | "left" | "unknown";
}

/** One agent's view of the cluster: its registry and the hosts' gossiped state. */
export interface ClusterView {
  readonly registry: Readonly<RegistryState>;
  readonly membership: { view(peer: MemberId): HostView };
}

export function liveReportOf({ membership }: ClusterView, peer: MemberId): HostView["report"] {
  const { liveness, report } = membership.view(peer);
  return liveness === "alive" || liveness === "suspect" ? report : null;
}

/** Returns why a host cannot take new workloads, as a phrase to follow its name, or null if it can. */
export function whyUnschedulable(view: ClusterView, { peer, status, outOfService }: Member): string | null {
  if (outOfService !== undefined) return `is ${outOfService}`;
  if (status === "joining") return "has not joined yet";
  if (liveReportOf(view, peer) === null) return "is not responding";
  return null;
}
