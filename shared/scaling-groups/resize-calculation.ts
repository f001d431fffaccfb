import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";

// Cluster size calculations and error messages follow the Senlin clusters API.

export const ADJUSTMENTS = ["EXACT_CAPACITY", "CHANGE_IN_CAPACITY", "CHANGE_IN_PERCENTAGE"] as const;

export interface Adjustment {
  readonly type: (typeof ADJUSTMENTS)[number];
  readonly number: number;
  /** Minimum number of nodes that a resize adds or removes. Applies only to percentage adjustments. */
  readonly minStep: number;
}

export interface ResizeRequest {
  readonly adjustment: Adjustment | null;
  readonly minSize: number | null;
  /** The scaling group's new maximum size; -1 means no limit. */
  readonly maxSize: number | null;
  /** Whether to reject a cluster size outside the limits instead of clamping it. */
  readonly strict: boolean;
}

export type Sizes = Pick<ScalingGroup, "minSize" | "maxSize" | "desired">;

function applyAdjustment({ type, number, minStep }: Adjustment, current: number): number {
  if (type === "EXACT_CAPACITY") return Math.trunc(number);
  if (type === "CHANGE_IN_CAPACITY") return current + Math.trunc(number);
  const exact = (current * number) / 100;
  const change = Math.abs(exact) < 1 ? Math.sign(exact) : Math.trunc(exact);
  if (minStep <= Math.abs(change)) return current + change;
  // A percentage change of zero counts as negative, so the cluster shrinks by the minimum step.
  return change > 0 ? current + minStep : current - minStep;
}

/** Returns a cluster's sizes after a resize request, or an error message. */
export function computeResize(cluster: Sizes, current: number, request: ResizeRequest): Sizes | string {
  const { adjustment, strict } = request;
  const minSize = request.minSize ?? cluster.minSize;
  const maxSize = request.maxSize ?? cluster.maxSize;
  const clamp = (size: number): number => Math.max(minSize, maxSize < 0 ? size : Math.min(size, maxSize));
  const target = adjustment === null ? null : applyAdjustment(adjustment, current);
  const desired = target === null || strict ? target : clamp(target);
  const violation = checkSizeLimits(cluster, { ...request, desired });
  if (violation !== null) return violation;
  return { minSize, maxSize, desired: desired ?? (strict ? current : clamp(current)) };
}

const MAX = SCALING_GROUP_NODES_MAX;
const TOO_MANY = `greater than the maximum number of nodes allowed per cluster (${MAX}).`;

/** Returns the error message for the first violated size limit of a scaling group, or null. */
export function checkSizeLimits(
  cluster: Sizes,
  request: Omit<ResizeRequest, "adjustment"> & { readonly desired: number | null },
): string | null {
  const { desired, minSize: min, maxSize: max, strict } = request;
  if (desired !== null) {
    const target = `The target capacity (${desired}) is`;
    if (desired > MAX) return `${target} ${TOO_MANY}`;
    if (min !== null && desired < min) return `${target} less than the specified min_size (${min}).`;
    if (min === null && strict && desired < cluster.minSize)
      return `${target} less than the cluster's min_size (${cluster.minSize}).`;
    if (max !== null && max >= 0 && desired > max)
      return `${target} greater than the specified max_size (${max}).`;
    if (max === null && strict && cluster.maxSize >= 0 && desired > cluster.maxSize)
      return `${target} greater than the cluster's max_size (${cluster.maxSize}).`;
  }
  const current = (what: string, size: number): string => `the current ${what} (${size}) of the cluster.`;
  if (min !== null) {
    const least = `The specified min_size (${min}) is greater than`;
    if (max !== null && max >= 0 && min > max) return `${least} the specified max_size (${max}).`;
    if (max === null && cluster.maxSize >= 0 && min > cluster.maxSize)
      return `${least} ${current("max_size", cluster.maxSize)}`;
    if (strict && desired === null && min > cluster.desired)
      return `${least} ${current("desired_capacity", cluster.desired)}`;
  }
  if (max !== null) {
    const most = `The specified max_size (${max}) is`;
    if (max > MAX) return `${most} ${TOO_MANY}`;
    if (max < 0) return null;
    if (min === null && max < cluster.minSize)
      return `${most} less than ${current("min_size", cluster.minSize)}`;
    if (strict && desired === null && max < cluster.desired)
      return `${most} less than ${current("desired_capacity", cluster.desired)}`;
  }
  return null;
}

/** The request for exactly `number` nodes, within the cluster's limits. */
export function exactSize(number: number) {
  return {
    adjustment: { type: "EXACT_CAPACITY", number, minStep: 0 },
    minSize: null,
    maxSize: null,
    strict: true,
  } as const;
}
