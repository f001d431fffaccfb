import { Type } from "typebox";

import { INSTANCE_KINDS, type InstanceKind } from "./instance-reports.ts";

// An instance's `vcpus` is what placement reserves for it, and also its CPU limit. A program or container may have a
// fraction, or 0: it then reserves nothing, and may use one CPU.

/** The smallest CPU quota that the kernel enforces, at its default period. */
const LIMIT_MIN = 0.01;

export const Vcpus = Type.Number({
  minimum: 0,
  maximum: 4096,
  description:
    "The CPUs to reserve, and the limit. A program or container takes fractions; with 0, its default, it reserves none and may use one.",
});

interface Sized {
  readonly vcpus: number;
}

export function cpuLimitOf({ vcpus }: Sized): number {
  return vcpus === 0 ? 1 : Math.max(LIMIT_MIN, vcpus);
}

/** Returns the CPU limit for the APIs and policies that know only whole vCPUs. */
export function wholeVcpusOf(instance: Sized): number {
  return Math.ceil(cpuLimitOf(instance));
}

/**
 * Returns the `vcpus` of a spec that names none. `standard` is the instance policy's size, which is a request unless it
 * is 1. A workload that `had` 1 keeps it, since that was the default: an unchanged manifest must change nothing.
 */
export function defaultVcpus({
  standard = 1,
  had,
}: { readonly standard?: number; readonly had?: number | undefined } = {}): number {
  return standard !== 1 || had === 1 ? standard : 0;
}

/** A VM always reserves its vCPUs. */
export function vcpusFor(kind: InstanceKind, vcpus: number): number {
  return INSTANCE_KINDS[kind].isVm && vcpus === 0 ? 1 : vcpus;
}

export function whyInvalidVcpus(kind: InstanceKind, vcpus: number): string | null {
  return INSTANCE_KINDS[kind].isVm && vcpus !== wholeVcpusOf({ vcpus })
    ? "must be a whole number for a VM"
    : null;
}
