import { Type, type Static } from "typebox";

import { commands, failureSteps } from "#shared/scaling-groups/plans/action-steps.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { JOB_STEP_MS_MAX } from "#shared/registry/limits.ts";
import { GroupWait, isAwaitedBy, isRunningScript } from "#shared/registry/queries/reconciled-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";

// A job's part in changing a reconciled group: it records the change, and waits.

const FAILURES_SHOWN_MAX = 8;

export type GroupChange = Extract<
  Command,
  { readonly type: `scalinggroup.${"define" | "resize" | "restart" | "roll_back" | "recover"}` }
>;

const GroupChangeOrder = Type.Object({
  what: Type.Literal("change_group"),
  /** Validated when it enters the job as a command. */
  change: Type.Unsafe<GroupChange>(Type.Object({ id: Type.String() })),
});

export const GROUP_ORDERS = { change_group: GroupChangeOrder, await_groups: GroupWait };
export type GroupOrder = Static<typeof GroupChangeOrder> | GroupWait;

/** The step that records a change as soon as no Senlin action holds the group's lock. */
export function changeStep(change: GroupChange, timeoutS: number): StepSpec {
  return { do: "plan", order: { what: "change_group", change }, timeout_ms: Math.max(1, timeoutS * 1000) };
}

/** The step that waits for an action's changes. The reconciler has a deadline for each instance, so it needs none. */
export function waitStep(action: string, groups: readonly string[]): StepSpec {
  return { do: "plan", order: { what: "await_groups", action, groups }, timeout_ms: JOB_STEP_MS_MAX };
}

export function isGroupOrderDue({ scalingGroups }: Readonly<RegistryState>, order: GroupOrder): boolean {
  const ids = order.what === "change_group" ? [order.change.id] : order.groups;
  const groups = ids.flatMap((id) => scalingGroups.get(id) ?? []);
  return !groups.some((group) =>
    order.what === "change_group" ? isRunningScript(group) : isAwaitedBy(group, order.action),
  );
}

/** Expands an order. A dry run expands a change with `forecastChange` instead. */
export function groupOrderSteps(
  view: ClusterView,
  order: GroupOrder,
  { isDryRun }: { readonly isDryRun: boolean },
): readonly StepSpec[] {
  if (order.what === "change_group") return [commands(order.change)];
  const failures = order.groups.flatMap((id) => {
    const group = view.registry.scalingGroups.get(id);
    if (group === undefined) return "The scaling group was deleted.";
    const reason = group.desiredState?.failures.find(({ action }) => action === order.action)?.reason;
    return reason === undefined ? [] : order.groups.length === 1 ? reason : `${group.name}: ${reason}`;
  });
  return failures.length === 0 || isDryRun
    ? []
    : failureSteps(failures.slice(0, FAILURES_SHOWN_MAX).join(" "));
}
