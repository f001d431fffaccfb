import type { Issue } from "./issues-and-diagnostics.ts";
import type { ScalingGroupDetail, ScalingGroupSummary } from "./scaling-groups.ts";
import type { InstanceDetail } from "./workloads.ts";

// The statuses that the CLI and the dashboard show. The API's own values are Ganeti's and Senlin's, and scripts rely on them.

type InstanceFacts = Pick<InstanceDetail, "status" | "state" | "is_failing" | "is_waiting" | "health">;

interface ShownStatus {
  readonly word: string;
  /** Empty if it would only repeat the word. */
  readonly reason: string;
}

const INSTANCE_WORDS: Readonly<Record<string, string>> = {
  ADMIN_down: "stopped",
  ADMIN_offline: "stopped",
  USER_down: "stopped",
  ERROR_up: "stopping",
  ERROR_nodedown: "host down",
  ERROR_nodeoffline: "host offline",
  ERROR_wrongnode: "wrong host",
};

const HEALTH_WORDS: Readonly<Record<string, string>> = { starting: "starting", failing: "unhealthy" };

/** The other activities of a group, such as `resizing`, are shown as they are. */
const GROUP_ACTIVITIES: Readonly<Record<string, string>> = {
  init: "starting",
  creating: "starting",
  operating: "updating",
};

const REDUNDANT_REASON =
  /^(?:(?:Operation \S+|\w+) succeeded|\w+ in progress|Initializing|Adopted|Running|Not known to be running|all instances are active|Cluster resize started\.|Check: Node is .*)$/;

/** An advisory issue is a `warning` in the API, but has its own severity in the metrics and the manual. */
export function severityWord({ severity, advisory }: Issue): Issue["severity"] | "advisory" {
  return advisory ? "advisory" : severity;
}

export function instanceStatusWord(instance: InstanceFacts): string {
  const { status, state, is_failing: isFailing, health = "" } = instance;
  if (instance.is_waiting) return "waiting";
  if (status !== "running" && status !== "ERROR_down") return INSTANCE_WORDS[status] ?? status;
  if (isFailing) return "failed";
  if (status === "running") return state === "up" ? (HEALTH_WORDS[health] ?? "running") : "stopping";
  return "starting";
}

export function shownGroupStatus(
  group: Pick<ScalingGroupSummary, "status" | "reason" | "size" | "running_count">,
): ShownStatus {
  const { status, size, running_count: running } = group;
  const reason = plainReason(group.reason);
  if (!["active", "warning", "error"].includes(status))
    return { word: GROUP_ACTIVITIES[status] ?? status, reason };
  if (running === 0) return { word: size === 0 ? "stopped" : "down", reason };
  return { word: status === "active" && running >= size ? "running" : "degraded", reason };
}

type GroupInstance = Pick<ScalingGroupDetail["instances"][number], "status" | "reason" | "observed">;

/** A group's instance has its own status, except that the group decides whether it is ready. */
export function shownGroupInstanceStatus(instance: GroupInstance): ShownStatus {
  return {
    word: instanceWord(instance),
    reason: plainReason(instance.reason) || (instance.observed?.problem ?? ""),
  };
}

function instanceWord({ status, observed }: GroupInstance): string {
  if (status === "unknown") return status;
  const own = observed && instanceStatusWord(observed);
  if (own !== undefined && own !== "running" && own !== "starting") return own;
  if (status === "active") return own ?? "running";
  if (status === "error") return own === "running" ? "unhealthy" : (own ?? "failed");
  if (status === "warning" && own === undefined) return "stopped";
  return status === "deleting" ? "stopping" : "starting";
}

function plainReason(reason: string): string {
  return reason
    .replace(REDUNDANT_REASON, "")
    .replace(/(?<=instances are |last known status is )active/, "running")
    .replace(/(?<=last known status is )(?:warning|error)/, "unhealthy");
}
