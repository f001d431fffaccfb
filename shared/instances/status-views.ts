import type { MemberId } from "#shared/lib/ids.ts";
import { withoutSecrets } from "#shared/lib/mask-secrets.ts";
import { INSTANCE_KINDS, type InstanceReport } from "#shared/model/instance-reports.ts";
import { instancesByName, assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";
import { shownValues, type ValueCipher } from "#shared/model/workload-values.ts";
import { maskedParams } from "#shared/model/instance-fields.ts";

/** An instance's status, as named by Ganeti's remote API. */
type InstanceStatus =
  | "running"
  | "ADMIN_down"
  | "ADMIN_offline"
  | "USER_down"
  | "ERROR_up"
  | "ERROR_down"
  | "ERROR_nodedown"
  | "ERROR_nodeoffline"
  | "ERROR_wrongnode";

/** An instance's registry record combined with its host's report. */
export interface InstanceView {
  readonly instance: Instance;
  /** The instance's current or next host. Null if it has none or the host is no longer a member. */
  readonly host: Member | null;
  readonly status: InstanceStatus;
  /** The host's report on the instance. Null while the host is unresponsive or has not reported it yet. */
  readonly report: InstanceReport | null;
}

export function instanceViews(
  clusterView: ClusterView,
  instances: readonly Instance[] = instancesByName(clusterView.registry),
): InstanceView[] {
  const reports = new ReportIndex(clusterView);
  return instances.map((instance) => viewOf(clusterView, reports, instance));
}

export function instanceView(clusterView: ClusterView, instance: Instance): InstanceView {
  return viewOf(clusterView, new ReportIndex(clusterView, instance.uuid), instance);
}

/** Returns whether the instance's host reports it as running, or null without a report. */
export function isRunning({ report }: Pick<InstanceView, "report">): boolean | null {
  return report === null ? null : report.state === "up" || report.state === "stopping";
}

/** An instance's parameters as they are stored, without the `user_data` of a guest. */
export function ordinaryParamsOf({ kind, params }: Instance): Instance["params"] {
  const { user_data: _hidden, ...rest } = params;
  return INSTANCE_KINDS[kind].isGuest ? rest : params;
}

/** An instance's parameters for a caller. Only one who may read secrets has a `cipher`. */
export function visibleParamsOf(instance: Instance, cipher: ValueCipher | null): Instance["params"] {
  const params = ordinaryParamsOf(instance);
  return cipher === null ? maskedParams(params) : shownValues({ params }, cipher).params;
}

/** A VM's hypervisor parameters. Only administrators see passwords among its kernel's arguments. */
export function visibleHvparamsOf({ hvparams = {} }: Instance, showsSecrets: boolean) {
  return showsSecrets ? hvparams : (withoutSecrets(hvparams) as typeof hvparams);
}

class ReportIndex {
  readonly responsive = new Set<MemberId>();
  readonly #byInstance = new Map<string, { readonly peer: MemberId; readonly report: InstanceReport }[]>();

  constructor(clusterView: ClusterView, only?: string) {
    for (const peer of clusterView.registry.members.keys()) {
      const live = liveReportOf(clusterView, peer);
      if (live !== null) this.responsive.add(peer);
      for (const report of live?.instances?.instances ?? []) {
        if (only !== undefined && report.uuid !== only) continue;
        const known = this.#byInstance.get(report.uuid);
        if (known === undefined) this.#byInstance.set(report.uuid, [{ peer, report }]);
        else known.push({ peer, report });
      }
    }
  }

  of(uuid: string, peer: MemberId | null): InstanceReport | null {
    return this.#byInstance.get(uuid)?.find((one) => one.peer === peer)?.report ?? null;
  }

  runsElsewhere(uuid: string, peers: readonly (MemberId | null)[]): boolean {
    return (
      this.#byInstance.get(uuid)?.some((one) => !peers.includes(one.peer) && isRunning(one) === true) ?? false
    );
  }
}

function viewOf(clusterView: ClusterView, reports: ReportIndex, instance: Instance): InstanceView {
  const peer = assignedHostOf(instance);
  const host = (peer === null ? undefined : clusterView.registry.members.get(peer)) ?? null;
  const reported = reports.of(instance.uuid, peer);
  // The registry records a finished migration shortly before the two hosts' reports reflect it.
  const hasMigrated = instance.cameBy !== undefined;
  const report =
    hasMigrated && reported?.state === "starting" ? { ...reported, state: "up" as const } : reported;
  const isElsewhere = reports.runsElsewhere(instance.uuid, hasMigrated ? [peer, instance.former] : [peer]);
  return { instance, host, report, status: statusOf(reports, { instance, host, report }, isElsewhere) };
}

function statusOf(
  { responsive }: ReportIndex,
  { instance, host, report }: Omit<InstanceView, "status">,
  isElsewhere: boolean,
): InstanceStatus {
  const { wanted: desired } = instance;
  const idle = desired === "offline" ? "ADMIN_offline" : desired === "down" ? "ADMIN_down" : "ERROR_down";
  // An instance that has not been placed yet does not count as being on a failed host.
  if (host === null) return assignedHostOf(instance) === null ? idle : "ERROR_nodedown";
  if (host.outOfService === "offline") return "ERROR_nodeoffline";
  if (!responsive.has(host.peer)) return "ERROR_nodedown";
  if (isElsewhere) return "ERROR_wrongnode";
  if (isRunning({ report }) === true)
    return desired === "up" || report?.state === "stopping" ? "running" : "ERROR_up";
  if (desired === "up" && report?.isHeld === true) return "ADMIN_down";
  return desired === "up" && report?.state === "ended" ? "USER_down" : idle;
}
