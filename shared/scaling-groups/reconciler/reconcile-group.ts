import type { GroupReason } from "#shared/registry/records/desired-state.ts";
import type { NodeDue } from "#shared/registry/records/group-node.ts";
import type { GroupCommand, Spot } from "#shared/registry/reducers/scaling-group-step.ts";
import { withCommonFailure, type CheckHistory } from "./common-failure.ts";

// Compares a scaling group's spec with its instances, and decides the next step. Creating, resizing, healing, moving,
// rolling out and rolling back are all this one comparison. It has no memory, so any leader can take the next step, and
// a newer spec simply replaces the older. It guarantees:
//
// - It stops a ready instance only if `size` others are ready. If new instances cannot start beside the old ones, one
//   `batch` may be missing. Instances that are down for another reason are not held against that.
// - If an instance must stop before its successor starts, the successor's host first unpacks the image.
// - It creates instances only up to `size`, plus one `batch` if the group surges.
// - It discards a disk only for a new release, a smaller size, `recover`, or a health policy.
// - It heals no instance for a health check that all fail, unless the group asks for that.
// - It replaces an instance with volumes on its own host, which keeps them, unless it heals one whose host is down.

/** Bounds a step's log entry and the time spent on placement. */
export const STEP_SIZE = 100;

export interface GroupSpec {
  readonly size: number;
  /** How many instances are replaced at a time. */
  readonly batch: number;
  /** How many instances one step may create, drain or recreate. */
  readonly stepSize: number;
  /** Whether a new instance starts before the one that it replaces stops. Never true with disks. */
  readonly surges: boolean;
  /** Whether instances are healed and spread unasked. Otherwise a health policy heals only those that do not run. */
  readonly autoReplaces: boolean;
  /** What is done about a failed instance, if a health policy says so. */
  readonly recovery: Exclude<NodeDue, "spread"> | null;
  /** How long an instance stays failed before it is healed. */
  readonly healAfterMs: number;
  /** How long nodes may lag behind the first that recovers from a common failure. Null if they are healed anyway. */
  readonly recoveryMs: number | null;
  /** How long after its creation or update a health policy leaves an instance alone. */
  readonly gracePeriodMs: number;
  /** Why outdated instances are replaced; null if there is no rollout. */
  readonly rollout: "rolling_out" | "rolling_back" | null;
}

/** One instance of a group, with its health. */
export interface NodeState extends CheckHistory {
  readonly name: string;
  /**
   * `unknown`: it was ready and may still be, such as while its agent restarts. `lost`: its host is down, and it is about
   * to fail over. `stranded`: its host is down, and it stays there. `stopped`: on purpose, or because it has finished.
   */
  readonly health: "starting" | "ready" | "unknown" | "failed" | "lost" | "stranded" | "stopped";
  readonly failedForMs: number;
  /** Why it has failed. */
  readonly failure: string;
  /** Whether its process exists. A failed node may be hung. */
  readonly isRunning: boolean;
  /** How far the reconciler has taken it out of service. */
  readonly phase: "serving" | "draining" | "drained" | "stopping" | "stopped" | "deleting";
  /** What it needs besides healing. `update` means another release, and `move` is carried out by a job. */
  readonly due: NodeDue | "update" | "move" | null;
  /** Set while its host is not ready to run the image of its update: `failure` is empty until unpacking has failed. */
  readonly nextImage?: { readonly failure: string };
  /** Set if a host other than its own must unpack an image for its successor. `asked` is doing so, or is `ready`. */
  readonly preparation?: { readonly ready: readonly (string | null)[]; readonly asked: string | undefined };
  readonly hasDisks: boolean;
  readonly isSpare: boolean;
  /** Whether a job waits for this node to become ready, and fails if it does not. */
  readonly isAwaited: boolean;
  /** Set by the reconciler if it fails its health check together with the others. */
  readonly isExcused?: true;
}

/** The decisions that depend on hosts. A string says why no host fits. */
export interface Placement {
  /** Finds hosts for at least one of `count` new instances, spread from the nodes that stay. */
  place(count: number, staying: readonly NodeState[]): readonly Spot[] | string;
  /**
   * Finds a host for each node's next instance, given the capacity that the node frees. Prefers its own host. Null
   * leaves the search for another host to a later step.
   */
  placeInstead(nodes: readonly NodeState[]): readonly (Spot | string | null)[];
  /** Orders nodes by which should go first, if `count` are removed. */
  removalOrder(nodes: readonly NodeState[], count: number): readonly NodeState[];
  /** Returns nodes whose successors would spread the group more evenly. */
  crowded(nodes: readonly NodeState[], countMax: number): readonly NodeState[];
}

export interface GroupStep {
  readonly commands: readonly GroupCommand[];
  readonly reason: GroupReason;
  /** With `no_capacity`: why no host fits. */
  readonly detail?: string;
  /** Why the awaited change has failed. */
  readonly failure?: string;
  /** The ID of the node that has caused the failure. */
  readonly failedNode?: string;
}

export function reconcileGroup(
  spec: GroupSpec,
  nodes: readonly NodeState[],
  placement: Placement,
): GroupStep {
  const live = withHealing(
    spec,
    withExcuses(
      spec,
      nodes.filter(({ phase }) => phase !== "deleting"),
    ),
  );
  const { kept, outgoing, surplus } = divide(spec, live, placement);
  const failedBy = ({ id, name }: NodeState, why: string): GroupStep => ({
    commands: [],
    reason: reasonOf(spec, live),
    failure: `${name}: ${why}`,
    failedNode: id,
  });
  const culprit = kept.find(failsChange);
  if (culprit !== undefined) return failedBy(culprit, culprit.failure);
  const unprepared = spec.surges ? undefined : kept.find(({ nextImage }) => nextImage?.failure);
  if (unprepared?.nextImage !== undefined) return failedBy(unprepared, unprepared.nextImage.failure);

  const missing = spec.size - kept.length;
  const present = nodes.filter((one) => one.phase !== "deleting" || !isHostDown(one));
  const room = spec.size + (spec.surges ? spec.batch : 0) - present.length;
  const count = Math.min(missing, room, spec.stepSize);
  const spots = count > 0 ? placement.place(count, kept) : [];
  const isBusy = present.some(({ phase, health }) => phase !== "serving" || health === "starting");
  const isFull = typeof spots === "string" && !isBusy;

  // Instances that are down and that nothing will bring back must not block the others forever.
  const unavoidable =
    kept.filter((one) => !one.isExcused && isBeyondHelp(spec, one)).length +
    (typeof spots === "string" ? Math.max(0, spec.size - live.length) : 0);
  const mustFit = isFull || !spec.surges;
  const minReady = spec.size - unavoidable - (mustFit ? spec.batch : 0);
  const retiring = retire(spec, { live, surplus, minReady, mustFit }, placement);

  const isSpare = outgoing.length > 0 && outgoing.every(({ due }) => due === "move");
  const commands = [
    ...(typeof spots === "string" ? [] : spots.map((spot) => ({ do: "create", spot, isSpare }) as const)),
    ...retiring.commands,
    ...advance(spec, { kept, outgoing, surplus }, placement),
    ...(mustFit ? live.filter((one) => one.due === "spread" && one.phase === "serving") : []).map(({ id }) =>
      on("keep", id),
    ),
    ...nodes.filter((one) => one.phase === "deleting" && isHostDown(one)).map(({ id }) => on("forget", id)),
  ];
  const detail = retiring.obstacle ?? (isFull ? spots : null);
  if (commands.length === 0 && !isBusy && detail !== null) return { commands, reason: "no_capacity", detail };
  if (commands.length > 0 || isBusy || live.some((one) => isPending(spec, one)))
    return { commands, reason: reasonOf(spec, live) };

  if (live.some(({ isExcused }) => isExcused)) return { commands, reason: "all_unhealthy" };

  const maySpread = spec.autoReplaces && spec.surges && spec.rollout === null && live.every(isServing);
  const marks = (maySpread ? placement.crowded(live, Math.min(spec.batch, spec.stepSize)) : []).map(
    ({ id }) => on("mark", id, "spread"),
  );
  return { commands: marks, reason: marks.length > 0 ? "spreading" : "settled" };
}

const on = (
  what: "drain" | "mark" | "keep" | "stop" | "start" | "rebuild" | "delete" | "forget",
  node: string,
  due?: NodeDue,
) => ({ do: what, node, ...(due && { due }) }) as GroupCommand;
const isServing = ({ health, phase }: NodeState): boolean => health === "ready" && phase === "serving";
const isHostDown = ({ health }: NodeState): boolean => health === "lost" || health === "stranded";
const failsChange = ({ isAwaited, health, phase, due }: NodeState): boolean =>
  isAwaited && (health === "failed" || health === "stranded") && phase === "serving" && due === null;
const isReplaced = ({ due }: NodeState): boolean => due === "update" || due === "replace" || due === "spread";

/** Returns how a failed node is healed, or null if it is not. Its host already restarts one that has crashed. */
function remedyFor({ recovery, autoReplaces }: GroupSpec, node: NodeState): GroupSpec["recovery"] {
  if (node.health !== "failed" && !isHostDown(node)) return null;
  if (isHostDown(node)) return recovery === "replace" ? recovery : null;
  if (node.isExcused) return null;
  if (!autoReplaces) return node.isRunning ? null : recovery;
  // A health check can fail for a reason outside the instance, which must not cost it its disks.
  if (node.hasDisks && node.isRunning) return "restart";
  return recovery ?? (node.hasDisks ? null : "replace");
}

/** A node that stays down says nothing about the check. */
function withExcuses({ recoveryMs }: GroupSpec, live: readonly NodeState[]): readonly NodeState[] {
  if (recoveryMs === null) return live;
  const compared = live.filter(({ health }) => health !== "stopped" && health !== "stranded");
  const excused = withCommonFailure(compared, recoveryMs);
  return live.map((one) =>
    one.health === "failed" && excused.has(one.id) ? { ...one, isExcused: true } : one,
  );
}

/** Starts to heal one batch at a time, since the cause may be outside the group. The longest failed come first. */
function withHealing(spec: GroupSpec, live: readonly NodeState[]): readonly NodeState[] {
  const inProgress = live.filter(({ health, phase }) => health === "starting" || phase !== "serving").length;
  const chosen = live
    .filter((one) => one.due === null && one.phase === "serving" && !failsChange(one))
    .filter((one) => one.failedForMs >= spec.healAfterMs && remedyFor(spec, one) !== null)
    .toSorted((a, b) => b.failedForMs - a.failedForMs)
    .slice(0, Math.max(0, spec.batch - inProgress));
  return live.map((one) => (chosen.includes(one) ? { ...one, due: remedyFor(spec, one) } : one));
}

interface Division {
  /** The nodes that count toward the size. Some may be restarted or replaced in place. */
  readonly kept: readonly NodeState[];
  /** The nodes that get a successor first. */
  readonly outgoing: readonly NodeState[];
  readonly surplus: readonly NodeState[];
}

function divide(spec: GroupSpec, live: readonly NodeState[], placement: Placement): Division {
  const isOutgoing = (one: NodeState): boolean => spec.surges && (isReplaced(one) || one.due === "move");
  const [outgoing, others] = [live.filter(isOutgoing), live.filter((one) => !isOutgoing(one))];
  if (others.length <= spec.size) return { kept: others, outgoing, surplus: [] };
  const worth = ({ phase, health, isSpare, due }: NodeState): number => {
    const isDown = health !== "ready" && health !== "starting" && health !== "unknown";
    return [phase !== "serving", isDown, isSpare, health === "starting", due !== null, true].indexOf(true);
  };
  const surplus = placement
    .removalOrder(
      others.filter(({ due }) => due !== "move"),
      others.length - spec.size,
    )
    .toSorted((a, b) => worth(a) - worth(b))
    .slice(0, others.length - spec.size);
  const isSurplus = new Set(surplus);
  return { kept: others.filter((one) => !isSurplus.has(one)), outgoing, surplus };
}

function isBeyondHelp(spec: GroupSpec, node: NodeState): boolean {
  const { health, phase, due } = node;
  const isDown = health === "stopped" || health === "stranded" || health === "failed";
  return isDown && phase === "serving" && due === null && remedyFor(spec, node) === null;
}

function isPending(spec: GroupSpec, node: NodeState): boolean {
  return node.due !== null || (node.health !== "ready" && !isBeyondHelp(spec, node));
}

interface Retirement {
  readonly live: readonly NodeState[];
  readonly surplus: readonly NodeState[];
  readonly minReady: number;
  /** Whether a node's successor starts only after the node has stopped. Then it must be certain to fit. */
  readonly mustFit: boolean;
}

/** Drains the nodes that must stop, as far as enough others are ready. */
function retire(spec: GroupSpec, { live, surplus, minReady, mustFit }: Retirement, placement: Placement) {
  const isSurplus = new Set(surplus);
  const others = live.filter(
    (one) =>
      one.due !== null &&
      !isSurplus.has(one) &&
      !(mustFit && (one.due === "spread" || one.nextImage?.failure === "")),
  );
  const candidates = [...surplus, ...others]
    .filter(({ phase }) => phase === "serving")
    .toSorted((a, b) => Number(a.health === "ready") - Number(b.health === "ready"));
  let spare = live.filter(isServing).length - minReady;
  const chosen = candidates
    .filter((one) => {
      if (one.health === "ready") spare -= 1;
      return spare >= 0 || (one.health !== "ready" && one.health !== "unknown");
    })
    .slice(0, spec.stepSize);
  const needingHost = mustFit ? chosen.filter((one) => isReplaced(one) && !isSurplus.has(one)) : [];
  const spots = needingHost.length === 0 ? [] : placement.placeInstead(needingHost);
  const spotOf = new Map(needingHost.map((one, i) => [one, spots[i]]));
  const commands = chosen.flatMap((one): GroupCommand[] => {
    const spot = spotOf.get(one);
    if (spot === null || typeof spot === "string") return [];
    const [host, { preparation }] = [spot?.place.host, one];
    if (host && preparation?.ready.includes(host) === false && !one.nextImage?.failure)
      return preparation.asked === host ? [] : [{ do: "prepare", node: one.id, host }];
    return [on("drain", one.id, isSurplus.has(one) ? undefined : recordedDue(one))];
  });
  return { commands, obstacle: spots.find((spot) => typeof spot === "string") ?? null };
}

/** An update or a move follows from other records, and ends with them. */
const recordedDue = ({ due }: NodeState) =>
  due === null || due === "update" || due === "move" ? undefined : due;

/** Takes each node that is out of service one step further, or back into service if it is needed after all. */
function advance(
  spec: GroupSpec,
  { kept, outgoing, surplus }: Division,
  placement: Placement,
): readonly GroupCommand[] {
  const isIdle = ({ phase }: NodeState): boolean => phase !== "serving" && phase !== "draining";
  const deletion = (one: NodeState) => on(isHostDown(one) ? "forget" : "delete", one.id);
  const recreated = kept.filter((one) => one.phase === "stopped" && isReplaced(one)).slice(0, spec.stepSize);
  const spots = recreated.length === 0 ? [] : placement.placeInstead(recreated);
  const inPlace = kept.flatMap((one): GroupCommand[] => {
    const { id, phase, due } = one;
    if (phase === "serving" || phase === "stopping" || due === "move") return [];
    if (phase !== "stopped")
      return due === null ? [on("keep", id)] : phase === "drained" ? [on("stop", id)] : [];
    if (!isReplaced(one)) return [on(due === "rebuild" ? "rebuild" : "start", id)];
    const spot = spots[recreated.indexOf(one)];
    if (spot === undefined || spot === null) return [];
    // If the capacity has gone meanwhile, the old instance is better than none.
    return [typeof spot === "string" ? on("start", id) : { do: "recreate", node: id, spot }];
  });
  return [
    ...inPlace,
    ...surplus.filter(isIdle).map(deletion),
    // The mark lets the host retain the instance's files for a while, as for any instance that is replaced.
    ...outgoing
      .filter((one) => isIdle(one) && isReplaced(one))
      .flatMap((one) => [on("mark", one.id, "replace"), deletion(one)]),
  ];
}

function reasonOf(spec: GroupSpec, live: readonly NodeState[]): GroupReason {
  if (spec.rollout !== null) return spec.rollout;
  if (live.some(({ due }) => due === "move")) return "moving";
  if (live.some(({ due }) => due === "spread")) return "spreading";
  const isSick = ({ health, due }: NodeState) =>
    due !== null || (health !== "ready" && health !== "starting");
  return live.some(isSick) ? "healing" : "scaling";
}
