import { stripVTControlCharacters } from "node:util";

import { INSTANCE_SAID_CHARS_MAX, type InstanceEnd, type InstanceReport } from "#shared/model/instances.ts";
import type { Limits, Up } from "./drivers/driver.ts";

/** Interval between liveness checks of a running instance. Most exits are also signaled immediately. */
const LOOK_EVERY_MS = 5000;
const END_CHECK_MS = 100;
/** Delay before a failed reconcile iteration is retried. */
export const RETRY_MS = 1000;
/** Reconcile interval when there is nothing to do until something changes. */
export const IDLE_MS = 600_000;

/** The result of one reconcile iteration for an instance. */
export interface Outcome {
  /** Null if the instance is not on this host. */
  readonly state: InstanceReport["state"] | null;
  readonly why?: string;
  /** Uuids of disks that are lost. */
  readonly lost?: readonly string[];
  /** True if the instance matches the registry, or reconciling it has failed. */
  readonly settled: boolean;
  /** Delay until the next iteration. */
  readonly waitMs: number;
  /** The running instance's actual limits. Defaults to those in the registry. */
  readonly limits?: Limits;
  /** True if the start succeeded and the program then exited, so the failure is the program's own. */
  readonly hasRun?: boolean;
  /** The port assigned to the running instance. */
  readonly port?: number;
  /** Set if this host holds the disk replica: there is nothing to report, but the reconciler must stay. */
  readonly standsBy?: true;
}

/** Returns the last whole lines of output that fit in an instance report, without control characters. */
export function lastWords(printed: string): string {
  const lines = stripVTControlCharacters(printed)
    .replaceAll(/[^\P{Cc}\n]/gu, "")
    .trim();
  const end = lines.slice(-INSTANCE_SAID_CHARS_MAX);
  return (end.length < lines.length ? end.slice(end.indexOf("\n") + 1) : end).toWellFormed();
}

/** Returns the exit reason followed by the last output line, which usually explains it best. */
export function reasonOf({ why, said }: InstanceEnd): string {
  const last = said.split("\n").at(-1) ?? "";
  return last === "" ? why : `${why}: ${last}`;
}

export function runs({ port }: Up): Outcome {
  const where = port === undefined ? {} : { port };
  return { state: "up", settled: true, waitMs: LOOK_EVERY_MS, ...where };
}

export const STOPPING: Outcome = { state: "stopping", settled: false, waitMs: END_CHECK_MS };
export const AGAIN: Outcome = { state: "starting", settled: false, waitMs: 0 };
/** Waiting for the registry to record the migration's outcome. */
export const AWAITING: Outcome = { state: "starting", settled: false, waitMs: RETRY_MS };
export const GONE: Outcome = { state: null, settled: true, waitMs: IDLE_MS };
export const STANDING_BY: Outcome = { ...GONE, standsBy: true };
export const SERVING: Outcome = { ...STANDING_BY, waitMs: LOOK_EVERY_MS };
