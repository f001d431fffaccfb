import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { JobWish, StepWish } from "#shared/jobs/wish.ts";
import type { Command } from "#shared/registry/commands.ts";
import { placeOf } from "#shared/registry/queries/instances.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { NoRoom } from "./allocation.ts";
import { heardFrom, type Scene } from "./scene.ts";

// Building blocks for the jobs that operate on instances.

/**
 * The plan for one job operation. An impossible operation becomes a failing step, so that callers find the error in the
 * job.
 */
export interface InstanceWork {
  readonly steps: readonly StepWish[];
  /** Locks held for the whole job. */
  readonly locks: NonNullable<JobWish["locks"]>;
  /** Initial lines of the operation's log. */
  readonly log: readonly string[];
  /** The instance's host after the operation, or null if none or unknown. */
  readonly host: Member | null;
}

/** Name of the host task that completes once an instance matches the registry. */
export const SETTLE = "instances.settle";
/** Name of the host task that completes once an instance's disk replica has caught up. */
export const CATCH_UP = "instances.catch-up";

/** How long an order may wait to be planned. A leader normally plans it immediately. */
export const PLAN_MS_MAX = 600_000;
/** Time limit for creating disks or copying them from another host. */
export const MAKE_MS_MAX = 6 * 3_600_000;
/** Time limit for an instance to start, or to stop after its grace period. */
export const START_MS_MAX = 120_000;

export function hostOf({ registry }: Scene, instance: Instance): Member | null {
  return registry.members.get(placeOf(instance) ?? "") ?? null;
}

export function answers(scene: Scene, { peer }: Member): boolean {
  return heardFrom(scene, peer) !== null;
}

export function workOn(
  uuid: string,
  host: Member | null,
  steps: readonly StepWish[],
  log: readonly string[] = [],
): InstanceWork {
  return { steps, locks: [{ object: `instances/${uuid}` }], log, host };
}

export function commands(...all: readonly Command[]): StepWish {
  return { do: "commands", commands: all };
}

export function settle(uuid: string, host: Member, timeoutMs: number): StepWish {
  return onHost(SETTLE, host, { uuid }, timeoutMs);
}

export function caughtUp(uuid: string, host: Member): StepWish {
  return onHost(CATCH_UP, host, { uuid }, MAKE_MS_MAX);
}

export function onHost(
  work: string,
  { peer }: Member,
  params: Readonly<Record<string, unknown>>,
  timeoutMs: number,
): StepWish {
  return { do: "hosts", work, timeout_ms: timeoutMs, tasks: [{ peer, params }] };
}

export function madeBy(uuid: string): StepWish {
  return commands({ type: "instance.made", uuid });
}

export function failing(error: Refusal): InstanceWork {
  return { steps: [{ do: "fail", error }], locks: [], log: [], host: null };
}

export function homeless({ name }: Instance): InstanceWork {
  return failing({ kind: "no_host_fits", facts: { instance: name, reasons: ["it is on no host"] } });
}

export function unreachable({ name }: Member): InstanceWork {
  return failing(new AppError("peer_unreachable", { peer: name }).toRefusal());
}

export function noRoom(instance: string, { reasons }: NoRoom): InstanceWork {
  return failing({ kind: "no_host_fits", facts: { instance, reasons } });
}
