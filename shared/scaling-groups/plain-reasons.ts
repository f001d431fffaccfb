import type { GroupReason } from "#shared/registry/records/desired-state.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { GroupNode } from "#shared/registry/records/group-node.ts";

// The statuses of scaling groups and their instances in muster's words. Senlin's API prescribes others.

const ACTIVITIES: Readonly<Record<Exclude<GroupReason, "settled">, string>> = {
  scaling: "changing the number of instances",
  rolling_out: "rolling out a release",
  rolling_back: "returning to the former release",
  healing: "replacing failed instances",
  moving: "moving an instance",
  spreading: "spreading the instances over more hosts",
  no_capacity: "no host fits a new instance",
  all_unhealthy: "all instances failed their health check at once, so muster waits instead of replacing them",
};

const SCRIPTS: Readonly<Record<string, string>> = {
  CLUSTER_RESIZE: "Resize in progress",
  CLUSTER_SCALE_OUT: "Adding instances",
  CLUSTER_SCALE_IN: "Removing instances",
};

const NODE_REASONS = new Map([
  ["Check: Node is ACTIVE.", "Running"],
  ["Check: Node is not ACTIVE.", "Not known to be running"],
  ["Node adopted successfully", "Adopted"],
]);

export function groupReasonOf(group: ScalingGroup, nodes: readonly Pick<GroupNode, "status">[]): string {
  const activeCount = nodes.filter((node) => node.status === "active").length;
  const { status, action, actionName, minSize, maxSize, desired } = group;
  const { reason = "settled", detail = "" } = group.desiredState ?? {};
  const activity = reason === "settled" ? null : [ACTIVITIES[reason], detail].filter(Boolean).join(": ");
  if (action !== null || status === "init") return activity ?? SCRIPTS[actionName] ?? group.reason;
  if (status === "active") return activity ?? "all instances are active";
  if (activeCount >= desired) return activity ?? `more instances are active than the maximum of ${maxSize}`;
  const shortage = `fewer instances are active than the ${status === "error" ? `minimum of ${minSize}` : `desired ${desired}`}`;
  return activity === null ? shortage : `${shortage}; ${activity}`;
}

export function nodeReasonOf({ reason }: Pick<GroupNode, "reason">): string {
  return NODE_REASONS.get(reason) ?? reason;
}
