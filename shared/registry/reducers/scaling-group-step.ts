import { Type, type Static } from "typebox";

import { SCALING_GROUP_NODES_MAX, JOBS_LIVE_MAX } from "#shared/registry/limits.ts";
import { deterministicId, nodeName, nodesOfCluster } from "#shared/registry/queries/scaling-groups.ts";
import {
  isReconciled,
  isSameHealth,
  isSameRelease,
  releaseOf,
  type ReconciledGroup,
} from "#shared/registry/queries/reconciled-groups.ts";
import { GroupReason, isAtEnd } from "#shared/registry/records/desired-state.ts";
import { NodeDue, type GroupNode } from "#shared/registry/records/group-node.ts";
import { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { Count, Peer, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { rule, type EntryContext } from "./define-command.ts";
import {
  putGroup,
  removeUnusedSpecs,
  withoutWaiters,
  withRelease,
  withStableRelease,
  withState,
} from "./desired-state-updates.ts";
import { scalingGroupActionRules, stalePlan } from "./scaling-group-actions.ts";
import { groupNodeRules, removeNode, stopNodeInstance } from "./group-node.ts";
import { ScalingName } from "./profile-and-policy.ts";
import { NodePlacement, putCluster, putFailed, putNode, voidPlannedSteps } from "./scaling-group-updates.ts";
import { done, type Outcome, type Touched } from "./result-types.ts";
import { recordRolloutEnd, type RolloutEnd } from "./release-history.ts";
import { changeableGroup } from "./scaling-group.ts";
import { renewNodeInstance } from "./group-node-instance.ts";

// Applies what shared/scaling-groups/reconciler/reconcile-group.ts decides, by means of the commands that Senlin's actions use.

const Text = Type.String({ maxLength: 1024 });
const Spot = Type.Object({
  region: Nullable(ScalingName),
  zone: Nullable(ScalingName),
  place: NodePlacement,
});
export type Spot = Readonly<Static<typeof Spot>>;

const GroupCommand = Type.Union([
  /** A spare stands in for an instance that moves. */
  Type.Object({ do: Type.Literal("create"), spot: Spot, isSpare: Type.Boolean() }),
  /** Gives a stopped node a new instance with empty disks. On its own host, it keeps its volumes. */
  Type.Object({ do: Type.Literal("recreate"), node: Uuid, spot: Spot }),
  /** `drain` takes a node out of the load balancers. `mark` leaves it in until it has a successor. */
  Type.Object({ do: Type.Enum(["drain", "mark"]), node: Uuid, due: Type.Optional(NodeDue) }),
  /** Has another host unpack the image of the node's next instance. */
  Type.Object({
    do: Type.Enum(["prepare"]),
    node: Uuid,
    host: Peer,
  }),
  /** `keep` undoes a mark, a drain or a move request. `forget` deletes without waiting for the instance's host. */
  Type.Object({ do: Type.Enum(["keep", "stop", "start", "rebuild", "delete", "forget"]), node: Uuid }),
]);
export type GroupCommand = Readonly<Static<typeof GroupCommand>>;

/** One step of the reconciler. Refused if the group has changed since it was planned. */
const step = rule(
  {
    id: Uuid,
    revision: Count,
    commands: Type.Array(GroupCommand, { maxItems: 3 * SCALING_GROUP_NODES_MAX }),
    /** The template of the group's profile, if instances are created. */
    template: Type.Optional(NodeTemplate),
    reason: GroupReason,
    detail: Type.Optional(Text),
    /** Why the change that jobs wait for has failed. */
    failure: Type.Optional(Text),
    /** The node that has caused the failure. */
    failedNode: Type.Optional(Uuid),
    /** The waiting actions whose jobs have ended, by being canceled for example. */
    abandoned: Type.Optional(Type.Array(Uuid, { maxItems: JOBS_LIVE_MAX })),
  },
  (
    state,
    { id, revision, commands, template, reason, detail = "", failure, failedNode, abandoned },
    entry,
  ) => {
    const before = changeableGroup(state, id);
    if ("ok" in before) return before;
    if (before.desiredState.revision !== revision) return stalePlan(id);
    const isRetry = reason === "healing" && commands.some((one) => one.do === "drain");
    const endsWait = abandoned !== undefined || failure !== undefined || isAtEnd(reason);
    const touched = [
      ...commands.flatMap((one) => apply({ state, id, template, entry }, one)),
      ...(endsWait ? withdrawRecovery(state, id) : []),
    ];
    const stored = state.scalingGroups.get(id);
    if (!isReconciled(stored)) return done(touched);
    const group = withState(stored, {
      reason,
      detail,
      retries: stored.desiredState.retries + Number(isRetry),
    });
    if (!endsWait) return done([...touched, ...putGroup(state, group, entry)]);
    const end = (next: ReconciledGroup, how: RolloutEnd) => [
      ...touched,
      ...recordRolloutEnd(state, next, how, entry),
      ...putGroup(state, next, entry),
    ];
    if (abandoned !== undefined) return done(end(abandon(group, abandoned), "abandoned"));
    if (failure !== undefined) return done(end(fail(group, failure), { failure, failedNode }));
    return done([...end(settle(state, group), "settled"), ...removeUnusedSpecs(state, id)]);
  },
);

/** Asks the reconciler to take a node out of service, so that the action's job can move its instance. */
const requestMove = rule({ node: Uuid, action: Uuid, to: Peer }, (state, { node: id, ...move }) => {
  const node = state.groupNodes.get(id);
  return done(
    node === undefined ? [] : [putNode(state, { ...node, move }), ...voidPlannedSteps(state, node.cluster)],
  );
});

/** Ends a move. The node serves again once it is healthy. `pinned_to` is the host that a user has chosen for it. */
const finishMove = rule(
  { node: Uuid, action: Uuid, pinned_to: Type.Optional(Peer) },
  (state, { node: id, action, pinned_to: pinnedTo }, entry) => {
    const node = state.groupNodes.get(id);
    if (node === undefined || node.work === "delete") return done([]);
    const { pinnedTo: _former, ...unpinned } = inService(node);
    const touched = putNode(state, { ...unpinned, ...(pinnedTo !== undefined && { pinnedTo }) });
    if (node.move === undefined) return done([touched]);
    return done([
      touched,
      ...operate(state, { nodes: [id], action, work: "operate", operation: "start" }, entry),
    ]);
  },
);

export const scalingGroupStepRules = {
  "scalinggroup.step": step,
  "scalinggroup.request_move": requestMove,
  "scalinggroup.finish_move": finishMove,
};

/** What `recover` has allowed ends with its job, so that no disk is discarded long after the request. */
function withdrawRecovery(state: RegistryState, id: string): readonly Touched[] {
  return nodesOfCluster(state, id).flatMap(({ due, ...node }) =>
    due === "replace" && node.leaving !== id ? [putNode(state, node)] : [],
  );
}

function settle(state: RegistryState, group: ReconciledGroup): ReconciledGroup {
  const failure = group.desiredState.rollout?.failure ?? null;
  const informed = withoutWaiters(group, failure, ({ wantsRelease }) => wantsRelease);
  const idle = withoutWaiters(informed, null);
  // A group whose first release has failed may settle with instances that stay failed.
  const hasWorked = group.action !== null || group.status === "active";
  return hasWorked ? withState(withStableRelease(state, idle), { retries: 0 }) : idle;
}

/** A failed rollout returns to the stable release, and its jobs wait for that. Any other failure ends all waits. */
function fail(group: ReconciledGroup, cause: string): ReconciledGroup {
  const { rollout, stable } = group.desiredState;
  if (rollout !== null && stable !== null && !isSameRelease(releaseOf(group), stable)) {
    const isRestart =
      stable.profile === group.profile && isSameHealth(stable.health, group.desiredState.health);
    const failure = `${isRestart ? "The restart failed and was stopped." : "The update failed and was rolled back."} ${cause}`;
    return withState(withRelease(group, stable), {
      rollout: { ...rollout, failure },
      reason: "rolling_back",
    });
  }
  const first = rollout?.failure ?? null;
  const failure = first === null ? cause : `${first} Then an instance of the former release failed. ${cause}`;
  return withState(withoutWaiters(group, failure), { rollout: null });
}

/** A rollout that no job waits for stops where it is. New instances then get the stable release. */
function abandon(before: ReconciledGroup, actions: readonly string[]): ReconciledGroup {
  const group = withoutWaiters(before, null, ({ action }) => actions.includes(action));
  const { waiting, stable } = group.desiredState;
  if (waiting.some(({ wantsRelease }) => wantsRelease)) return group;
  return withState(withRelease(group, stable ?? releaseOf(group)), { rollout: null });
}

interface StepContext {
  readonly state: RegistryState;
  readonly id: string;
  readonly template: NodeTemplate | undefined;
  readonly entry: EntryContext;
}

/** Skips a command that no longer applies. The reconciler's next step then sees why. */
function apply({ state, id, template, entry }: StepContext, command: GroupCommand): readonly Touched[] {
  const group = state.scalingGroups.get(id);
  if (group === undefined) return [];
  const { nextIndex: index, profile } = group;
  // Work that no job waits for is attributed to the group itself.
  const action = group.action ?? id;
  if (command.do === "create") {
    if (template === undefined) return [];
    const growth = { id, next_index: index, action, template, nodes: [{ ...command.spot, count: 1 }] };
    const touched = touchedBy(scalingGroupActionRules["elasticcluster.grow"].reduce(state, growth, entry));
    const created = state.groupNodes.get(deterministicId("node", id, index));
    return created && command.isSpare ? [...touched, putNode(state, { ...created, isSpare: true })] : touched;
  }
  const node = state.groupNodes.get(command.node);
  if (node?.cluster !== id) return [];
  const nodes = [node.id];
  switch (command.do) {
    case "mark":
      return [putNode(state, { ...node, ...(command.due && { due: command.due }) })];
    case "drain": {
      const { isDrained: _earlier, ...undrained } = node;
      return [
        putNode(state, {
          ...undrained,
          leaving: id,
          leavingAt: entry.index,
          ...(command.due && { due: command.due }),
        }),
      ];
    }
    case "prepare":
      return [putNode(state, { ...node, preparesOn: command.host })];
    case "keep":
      return [putNode(state, inService(node))];
    case "stop":
      return stopNodeInstance(state, node.instance, entry);
    case "start":
    case "rebuild":
      putNode(state, inService(node));
      return operate(
        state,
        { nodes, action, work: "recover", operation: command.do === "start" ? "reboot" : "rebuild" },
        entry,
      );
    case "recreate": {
      if (template === undefined) return [];
      const work = node.profile === profile ? "recover" : "update";
      const { prunesVolumes = false, failure = null } = group.desiredState?.rollout ?? {};
      const renewal = { template, host: command.spot.place.host, prunes: prunesVolumes && failure === null };
      const renewed = renewNodeInstance(state, node, renewal, entry);
      if (typeof renewed === "string")
        return putFailed(state, { ...inService(node), action, profile }, renewed);
      if (renewed !== null) {
        putNode(state, { ...inService(node), profile, updatedAt: entry.at });
        return [...renewed, ...operate(state, { nodes, action, work, operation: "reboot" }, entry)];
      }
      // The old instance keeps its name until its host has deleted it.
      putNode(state, { ...inService(node), index, name: nodeName(group, index, node.id) });
      const counted = putCluster(state, { ...group, nextIndex: index + 1 });
      const placed = [{ ids: nodes, place: command.spot.place }];
      const body = { nodes: placed, action, work, template, profile } as const;
      return [counted, ...touchedBy(groupNodeRules["elasticnode.recreate"].reduce(state, body, entry))];
    }
    case "delete":
    case "forget": {
      const touched = touchedBy(groupNodeRules["elasticnode.delete"].reduce(state, { nodes, action }, entry));
      return command.do === "forget" ? [...touched, removeNode(state, node)] : touched;
    }
  }
}

function inService({
  due: _due,
  move: _move,
  isDrained: _isDrained,
  preparesOn: _host,
  ...node
}: GroupNode): GroupNode {
  return { ...node, leaving: null };
}

const touchedBy = (outcome: Outcome): readonly Touched[] => (outcome.ok ? outcome.touched : []);
const operate = (...all: Parameters<(typeof groupNodeRules)["elasticnode.operate"]["reduce"]>) =>
  touchedBy(groupNodeRules["elasticnode.operate"].reduce(...all));
