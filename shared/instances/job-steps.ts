import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { assignedHostOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { AllocationFailure } from "./host-selection.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";

// Building blocks for the jobs that operate on instances.

/** The plan for one job operation. An impossible one becomes a failing step, so the job shows the error. */
export interface InstancePlan {
  readonly steps: readonly StepSpec[];
  /** Locks held for the whole job. */
  readonly locks: NonNullable<JobSpec["locks"]>;
  /** Initial lines of the operation's log. */
  readonly log: readonly string[];
  /** The instance's host after the operation, or null if none or unknown. */
  readonly host: Member | null;
}

/** Name of the host task that completes once an instance matches the registry. */
export const SETTLE_TASK = "instances.settle";
export const CATCH_UP_TASK = "instances.catch-up";

/** How long an instance operation may wait to be planned. A leader normally plans it immediately. */
export const PLAN_MS_MAX = 600_000;
/** Time limit for creating disks or copying them from another host. */
export const DISK_TASK_TIMEOUT_MS = 6 * 3_600_000;
/** Time limit for an instance to start, or to stop after its grace period. */
export const START_MS_MAX = 120_000;

export function hostOf({ registry }: ClusterView, instance: Instance): Member | null {
  return registry.members.get(assignedHostOf(instance) ?? "") ?? null;
}

export function isHostResponsive(view: ClusterView, { peer }: Member): boolean {
  return liveReportOf(view, peer) !== null;
}

export function instancePlan(
  uuid: string,
  host: Member | null,
  steps: readonly StepSpec[],
  log: readonly string[] = [],
): InstancePlan {
  return { steps, locks: [lockOf(uuid)], log, host };
}

export function lockOf(uuid: string): { readonly object: string } {
  return { object: `instances/${uuid}` };
}

export function commands(...all: readonly Command[]): StepSpec {
  return { do: "commands", commands: all };
}

export function settleStep(uuid: string, host: Member, timeoutMs: number): StepSpec {
  return hostTaskStep(SETTLE_TASK, host, { uuid }, timeoutMs);
}

export function catchUpStep(uuid: string, host: Member): StepSpec {
  return hostTaskStep(CATCH_UP_TASK, host, { uuid }, DISK_TASK_TIMEOUT_MS);
}

export function hostTaskStep(
  work: string,
  { peer }: Pick<Member, "peer">,
  params: Readonly<Record<string, unknown>>,
  timeoutMs: number,
): StepSpec {
  return { do: "hosts", work, timeout_ms: timeoutMs, tasks: [{ peer, params }] };
}

export function markCreatedStep(uuid: string): StepSpec {
  return commands({ type: "instance.made", uuid });
}

export function failedPlan(error: Refusal): InstancePlan {
  return { steps: [{ do: "fail", error }], locks: [], log: [], host: null };
}

export function refusedPlan(what: string, reason: string): InstancePlan {
  return failedPlan({ kind: "change_refused", facts: { what, reason } });
}

export function noHostFailure({ name }: Instance): InstancePlan {
  return failedPlan({
    kind: "no_host_fits",
    facts: { instance: name, reasons: ["the instance is not assigned to a host"] },
  });
}

export function unreachableFailure({ name }: Member): InstancePlan {
  return failedPlan(new AppError("peer_unreachable", { peer: name }).toRefusal());
}

export function noCapacityFailure(instance: string, { reasons }: AllocationFailure): InstancePlan {
  return failedPlan({ kind: "no_host_fits", facts: { instance, reasons } });
}
