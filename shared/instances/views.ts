import type { MemberId } from "#shared/lib/ids.ts";
import { withoutSecrets } from "#shared/lib/secrets.ts";
import { INSTANCE_KINDS, type InstanceReport } from "#shared/model/instances.ts";
import { instancesByName, placeOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import { heardFrom, type Scene } from "./scene.ts";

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
  /** Null while the host is unresponsive or has not reported the instance yet. */
  readonly report: InstanceReport | null;
}

/** Returns views of all instances, sorted by name. */
export function instanceViews(scene: Scene): InstanceView[] {
  const reports = new Reports(scene);
  return instancesByName(scene.registry).map((instance) => viewOf(scene, reports, instance));
}

export function instanceView(scene: Scene, instance: Instance): InstanceView {
  return viewOf(scene, new Reports(scene), instance);
}

/** Returns whether the instance's host reports it as running, or null without a report. */
export function isRunning({ report }: Pick<InstanceView, "report">): boolean | null {
  return report === null ? null : report.state === "up" || report.state === "stopping";
}

/** An instance's parameters. Only administrators see secrets, and no caller sees the `user_data` of a guest. */
export function shownParamsOf({ kind, params }: Instance, showsSecrets: boolean): Instance["params"] {
  const { user_data: _hidden, ...rest } = params;
  const shown = INSTANCE_KINDS[kind].isGuest ? rest : params;
  return showsSecrets ? shown : (withoutSecrets(shown) as Instance["params"]);
}

/** Indexes all hosts' instance reports by instance UUID. */
class Reports {
  readonly #byInstance = new Map<string, { readonly peer: MemberId; readonly report: InstanceReport }[]>();

  constructor(scene: Scene) {
    for (const peer of scene.registry.members.keys()) {
      for (const report of heardFrom(scene, peer)?.instances?.instances ?? []) {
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

function viewOf(scene: Scene, reports: Reports, instance: Instance): InstanceView {
  const peer = placeOf(instance);
  const host = (peer === null ? undefined : scene.registry.members.get(peer)) ?? null;
  const said = reports.of(instance.uuid, peer);
  // The registry records a finished migration shortly before the two hosts' reports reflect it.
  const hasMigrated = instance.cameBy !== undefined;
  const report = hasMigrated && said?.state === "starting" ? { ...said, state: "up" as const } : said;
  const isElsewhere = reports.runsElsewhere(instance.uuid, hasMigrated ? [peer, instance.former] : [peer]);
  return { instance, host, report, status: statusOf(scene, { instance, host, report }, isElsewhere) };
}

function statusOf(
  scene: Scene,
  { instance, host, report }: Omit<InstanceView, "status">,
  isElsewhere: boolean,
): InstanceStatus {
  const { wanted } = instance;
  const idle = wanted === "offline" ? "ADMIN_offline" : wanted === "down" ? "ADMIN_down" : "ERROR_down";
  // An instance that has not been placed yet does not count as being on a failed host.
  if (host === null) return placeOf(instance) === null ? idle : "ERROR_nodedown";
  if (host.outOfService === "offline") return "ERROR_nodeoffline";
  if (heardFrom(scene, host.peer) === null) return "ERROR_nodedown";
  if (isElsewhere) return "ERROR_wrongnode";
  if (isRunning({ report }) === true)
    return wanted === "up" || report?.state === "stopping" ? "running" : "ERROR_up";
  return wanted === "up" && report?.state === "ended" ? "USER_down" : idle;
}
