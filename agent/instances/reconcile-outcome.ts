import { stripVTControlCharacters } from "node:util";

import {
  INSTANCE_OUTPUT_CHARS_MAX,
  type InstanceReport,
  type OutdatedSecrets,
} from "#shared/model/instance-reports.ts";
import type { AssignedPorts, Limits, RunningStatus } from "./drivers/driver-interface.ts";

/** Interval between liveness checks of a running instance. Most exits are also signaled immediately. */
const LIVENESS_POLL_MS = 5000;
const STOP_POLL_MS = 100;
export const RETRY_MS = 1000;
/** Reconcile interval when there is nothing to do until something changes. */
export const IDLE_MS = 600_000;

/** The result of one reconcile iteration for an instance. */
export interface ReconcileOutcome extends Partial<AssignedPorts>, Pick<InstanceReport, "missingDefaults"> {
  /** The instance's state to report, or null if it is not on this host. */
  readonly state: InstanceReport["state"] | null;
  readonly why?: string;
  /** See `InstanceReport`. */
  readonly exposure?: string;
  readonly outdated?: OutdatedSecrets;
  readonly isOverLimit?: true;
  /** Uuids of disks that are lost. */
  readonly lost?: readonly string[];
  /** True if the instance matches the registry, or reconciling it has failed. */
  readonly settled: boolean;
  /** Delay until the instance's next reconcile iteration. */
  readonly waitMs: number;
  /** The running instance's actual limits. Defaults to those in the registry. */
  readonly limits?: Limits;
  /** True if the start succeeded and the program then exited, so the failure is the program's own. */
  readonly hasRun?: boolean;
  /** Set if the instance was stopped so that a job can use its disks. */
  readonly isHeld?: true;
  /** Set if this host holds the disk replica: there is nothing to report, but the reconciler must stay. */
  readonly isStandby?: true;
}

/** Returns the last whole lines of output that fit in an instance report, without control characters. */
export function trimOutputTail(output: string): string {
  const lines = stripVTControlCharacters(output)
    .replaceAll(/[^\P{Cc}\n]/gu, "")
    .trim();
  const end = lines.slice(-INSTANCE_OUTPUT_CHARS_MAX);
  return (end.length < lines.length ? end.slice(end.indexOf("\n") + 1) : end).toWellFormed();
}

export function runningOutcome(status: RunningStatus): ReconcileOutcome {
  const { port, furtherPorts, address, isOverLimit, missingDefaults } = status;
  const where =
    port === undefined ? {} : { port, ...(furtherPorts && { furtherPorts }), ...(address && { address }) };
  return {
    state: "up",
    settled: true,
    waitMs: LIVENESS_POLL_MS,
    ...where,
    ...(isOverLimit && { isOverLimit }),
    ...(missingDefaults && { missingDefaults }),
  };
}

export const STOPPING: ReconcileOutcome = { state: "stopping", settled: false, waitMs: STOP_POLL_MS };
export const RECONCILE_AGAIN: ReconcileOutcome = { state: "starting", settled: false, waitMs: 0 };
/** Waiting for the registry to record the migration's outcome. */
export const AWAITING_MIGRATION: ReconcileOutcome = { state: "starting", settled: false, waitMs: RETRY_MS };
/** The instance is woken once its volumes are served. */
export const AWAITING_VOLUME: ReconcileOutcome = { state: "starting", settled: false, waitMs: RETRY_MS };
export const GONE: ReconcileOutcome = { state: null, settled: true, waitMs: IDLE_MS };
export const STANDING_BY: ReconcileOutcome = { ...GONE, isStandby: true };
export const SERVING_REPLICA: ReconcileOutcome = { ...STANDING_BY, waitMs: LIVENESS_POLL_MS };
