import type { AgentListener } from "#shared/model/agent-listeners.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import type { HostIssue } from "#shared/model/host-issues.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ShutdownNotice } from "#shared/model/shutdown-notice.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import type { EngineInstallations } from "#shared/model/engine-installations.ts";

interface HostView {
  readonly report: {
    readonly facts: HostFacts;
    readonly instances?: HostInstances;
    readonly engines?: readonly string[];
    readonly releases?: Readonly<Record<string, EngineRelease>>;
    readonly installations?: EngineInstallations;
    readonly listeners?: readonly AgentListener[];
    readonly takenPorts?: readonly number[];
    readonly shutdown?: ShutdownNotice;
    readonly troubles?: readonly HostIssue[];
  } | null;
  readonly liveness: "alive" | "suspect" | "dead" | "left" | "unknown";
}

/** One agent's view of the cluster: its registry and the hosts' gossiped state. */
export interface ClusterView {
  readonly registry: Readonly<RegistryState>;
  readonly membership: { view(peer: MemberId): HostView };
  /** The bytes on each host that the earlier changes of a manifest reserve for databases, while it is tried. */
  readonly plannedDisk?: ReadonlyMap<MemberId, number>;
}

export function liveReportOf({ membership }: ClusterView, peer: MemberId): HostView["report"] {
  const { liveness, report } = membership.view(peer);
  return liveness === "alive" || liveness === "suspect" ? report : null;
}

/** Whether a host has announced a reboot, and has not reported since its boot. */
export function isRebooting({ membership }: ClusterView, peer: MemberId): boolean {
  return membership.view(peer).report?.shutdown?.isReboot === true;
}

/** Returns why a host cannot take new workloads, as a phrase to follow its name, or null if it can. */
export function whyUnschedulable(view: ClusterView, { peer, status, outOfService }: Member): string | null {
  if (outOfService !== undefined) return `is ${outOfService}`;
  if (status === "joining") return "has not joined yet";
  const report = liveReportOf(view, peer);
  if (report === null) return "is not responding";
  return report.shutdown === undefined ? null : "is shutting down";
}

/** Returns a host for a task that any can run. */
export function anySchedulableHost(view: ClusterView): Member | undefined {
  return membersByUid(view.registry).find((one) => whyUnschedulable(view, one) === null);
}
