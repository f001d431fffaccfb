import { randomInt } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type { Controller, ControllerView } from "#agent/ports/controllers.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import { Prng } from "#shared/lib/prng.ts";
import {
  mayRecover,
  nodesToRecover,
  withPacedRecovery,
  type RecoveryCandidate,
} from "#shared/scaling-groups/auto-recovery.ts";
import { actionIdOf, nodeSubject, orderJobSpec } from "#shared/scaling-groups/action-job-specs.ts";
import { evaluateNodes, type HasRequests } from "#shared/scaling-groups/node-status.ts";
import { prepareJob } from "#shared/planner/job-planner.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { SCALING_GROUP_NODES_MAX } from "#shared/registry/limits.ts";
import { liveJobs } from "#shared/registry/queries/jobs.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { NodeObservation } from "#shared/scaling-groups/node-observations.ts";
import { groupSteps, isSettled, ReconcilerMemory } from "#shared/scaling-groups/reconciler/group-steps.ts";
import { isReconciled, isRunningScript } from "#shared/registry/queries/reconciled-groups.ts";
import { PlacementLock } from "./placement-lock.ts";
import { ReplacementPace } from "./replacement-pace.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC } from "#shared/registry/tables.ts";

/** Minimum interval between checks of scaling group instances while no node operation is in progress. */
const IDLE_INTERVAL_MS = 1000;
/** Operations on scaling group nodes that complete within this window are handled in one batch. */
const DEBOUNCE_MS = 20;
/** How soon the load balancers' responses are looked at again while an instance finishes its requests. */
const DRAIN_INTERVAL_MS = 100;
/** A check reads every node. In a large cluster, the pause between two leaves the leader time for other work. */
const PAUSE_MS_PER_NODE = 0.02;
const RECOVERIES_MAX = 32;

interface Deps {
  readonly registry: Pick<Registry, "submit" | "state" | "onChange">;
  readonly membership: Pick<Membership, "view" | "onChange">;
  readonly clock: Pick<Clock, "now">;
  readonly log: Log;
  readonly placing?: PlacementLock;
  readonly hasRequests?: HasRequests;
}

/**
 * Records the status of scaling group nodes from their hosts' instance reports, which completes the actions waiting
 * on them, and runs the reconciler of native scaling groups. For other clusters, it recovers nodes as health policies
 * require. It also unlocks clusters whose action was canceled or timed out.
 */
export class ScalingGroupController implements Controller {
  readonly #deps: Deps;
  readonly #seen = new Map<string, NodeObservation>();
  readonly #placementLock: PlacementLock;
  readonly #pace: ReplacementPace;
  #memory = new ReconcilerMemory();
  #isDue = true;
  /** Whether a scaling group node's status can change merely because time passes. */
  #hasPendingTimeout = true;
  #lastCheck = { at: "", ms: -Infinity };
  #pausedUntilMs = -Infinity;
  #isChanging = false;
  /** Schedules another run of this controller. Null while this agent is not the leader. */
  #runAgain: ControllerView["runAgain"] | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#placementLock = deps.placing ?? new PlacementLock();
    this.#pace = new ReplacementPace(deps);
    // Running instances appear in host reports; deleted ones appear as registry changes.
    deps.membership.onChange(() => this.#handleChange());
    deps.registry.onChange((changes) => {
      if (changes.some(({ topic }) => topic === "instances" || topic === SCALING_GROUPS_TOPIC))
        this.#handleChange();
    });
  }

  /** Schedules a check of scaling group nodes, since an operation that an action awaits may have completed. */
  #handleChange(): void {
    this.#isDue = true;
    if (this.#runAgain !== null && hasBusyNodes(this.#deps.registry.state)) this.#runAgain(DEBOUNCE_MS);
  }

  run({ state, nowMs, runAgain }: Pick<ControllerView, "state" | "nowMs" | "runAgain">): void {
    const { scalingGroups, groupNodes, topicVersions } = state;
    this.#runAgain = runAgain;
    if (scalingGroups.size + groupNodes.size === 0 || this.#isChanging) return;
    if (!hasBusyNodes(state) && nowMs - this.#lastCheck.ms < IDLE_INTERVAL_MS) return;
    const topics = [SCALING_GROUPS_TOPIC, GROUP_NODES_TOPIC, "instances", "jobs"] as const;
    const at = topics.map((topic) => topicVersions[topic]).join(" ");
    const isSpreadDue =
      nowMs >= this.#memory.spreading.nextRoundMs && scalingGroups.values().some(isReconciled);
    if (!this.#isDue && !this.#hasPendingTimeout && !isSpreadDue && at === this.#lastCheck.at) return;
    if (nowMs < this.#pausedUntilMs) return runAgain(this.#pausedUntilMs - nowMs);
    this.#pausedUntilMs = nowMs + Math.floor(groupNodes.size * PAUSE_MS_PER_NODE);
    this.#isDue = false;
    this.#lastCheck = { at, ms: nowMs };
    const next = this.#nextCommands(state, nowMs);
    if (next.length > 0) void this.#submit(next, runAgain);
  }

  reset(): void {
    this.#seen.clear();
    this.#memory = new ReconcilerMemory();
    this.#isDue = true;
    this.#runAgain = null;
  }

  #nextCommands(state: Readonly<RegistryState>, nowMs: number): readonly Command[] {
    const { membership, clock } = this.#deps;
    const clusterView = { registry: state, membership };
    const live = new Set(liveJobs(state).map(actionIdOf));
    const hasRequests: HasRequests = (cluster, node) => {
      const isBusy = this.#deps.hasRequests?.(cluster, node) === true;
      if (isBusy) this.#runAgain?.(DRAIN_INTERVAL_MS);
      return isBusy;
    };
    const all = evaluateNodes(clusterView, this.#seen, { nowMs, live, hasRequests });
    const clusters = [...state.scalingGroups.values()];
    const mayPlace = this.#placementLock.isFree(this);
    this.#hasPendingTimeout =
      all.needsRecheck || !mayPlace || clusters.some((one) => isReconciled(one) && !isSettled(one));
    // Scaling group nodes that do not fit in one command are picked up by the controller's next run.
    const statuses = [
      { type: "elasticnode.finished", nodes: all.finished.slice(0, SCALING_GROUP_NODES_MAX) },
      { type: "elasticnode.found", nodes: all.found.slice(0, SCALING_GROUP_NODES_MAX) },
      { type: "elasticnode.drained", nodes: all.drained.slice(0, SCALING_GROUP_NODES_MAX) },
    ] satisfies Command[];
    const nodeUpdates = statuses.filter(({ nodes }) => nodes.length > 0);
    const endedActions = clusters
      .filter(isRunningScript)
      .flatMap(({ id, action }): Command[] =>
        action === null || live.has(action) ? [] : [{ type: "elasticcluster.end", id, action }],
      );
    const changing = [...all.finished, ...all.found, ...all.drained];
    const skipped = new Set(changing.map(({ id }) => state.groupNodes.get(id)?.cluster ?? null));
    const conditions = withPacedRecovery(state, all.conditions, (id) =>
      this.#pace.admits(id, { state, nowMs }),
    );
    const round = { nowMs, at: clock.now(), live, conditions: conditions.values(), skipped };
    const steps = mayPlace ? groupSteps(clusterView, this.#memory, round) : [];
    for (const step of steps) this.#logStep(state, step);
    const hasRecords = nodeUpdates.length + endedActions.length > 0;
    if (hasRecords) return [...steps, ...nodeUpdates, ...endedActions, { type: "job.advance" }];
    if (steps.length > 0) return steps;
    const failed = nodesToRecover(state, clock.now()).filter(({ node }) =>
      mayRecover(conditions.get(node.id)),
    );
    return failed.slice(0, RECOVERIES_MAX).map((failedNode) => this.#recoveryCommand(state, failedNode));
  }

  #logStep({ scalingGroups, groupNodes }: Readonly<RegistryState>, step: Command): void {
    if (step.type !== "scalinggroup.step") return;
    const { id, reason, detail, failure } = step;
    const commands = step.commands.map((one) =>
      "node" in one ? `${one.do} ${groupNodes.get(one.node)?.name}` : one.do,
    );
    const isFault =
      failure !== undefined || reason === "no_capacity" || (reason === "healing" && commands.length > 0);
    const fields = {
      group: scalingGroups.get(id)?.name,
      reason,
      commands: formatNameList(commands),
      detail: failure ?? detail,
    };
    this.#deps.log[isFault ? "warn" : "info"](fields, "reconciling a scaling group");
  }

  #recoveryCommand(
    state: Readonly<RegistryState>,
    { node, recovery: operation }: RecoveryCandidate,
  ): Command {
    const { membership, clock, log } = this.#deps;
    log.warn(
      { node: node.name, instance: node.instance, operation },
      "recovering a failed instance of a scaling group",
    );
    const desired = {
      action: crypto.randomUUID(),
      cause: "Health Policy",
      inputs: { operation },
    } as const;
    const order = { what: "recover_node", node: node.id, operation, check: false } as const;
    const clusterView = { registry: state, membership };
    const planning = { clusterView, at: clock.now(), random: new Prng(randomInt(2 ** 32)) };
    const spec = prepareJob(planning, orderJobSpec(desired, nodeSubject(node), order));
    return jobCommand(spec, { name: "agent" });
  }

  /** Submits scaling group commands. Never rejects: a later run retries if the commit fails. */
  async #submit(commands: readonly Command[], runAgain: (inMs: number) => void): Promise<void> {
    const { registry, log } = this.#deps;
    this.#isChanging = true;
    const places = commands.some((one) => one.type === "scalinggroup.step" && one.template !== undefined);
    if (places) this.#placementLock.acquire(this);
    let hasFinishedWork = false;
    try {
      for (const command of commands) {
        const { result } = await registry.submit(command, { by: "agent" });
        hasFinishedWork ||= result.ok && command.type === "elasticnode.finished";
      }
    } catch (error) {
      log.warn({ err: error }, "failed to record the status of scaling group instances");
    }
    if (places) this.#placementLock.release();
    this.#isChanging = false;
    this.#isDue = true;
    // A node's finished work leads to its group's next step, although no node may be busy any more.
    if (hasFinishedWork) this.#lastCheck.ms = -Infinity;
    runAgain(0);
  }
}

function hasBusyNodes({ groupNodes, scalingGroups }: Readonly<RegistryState>): boolean {
  return (
    scalingGroups
      .values()
      .some(({ desiredState, draining = 0 }) => draining > 0 || (desiredState?.waiting.length ?? 0) > 0) ||
    groupNodes.values().some(({ work, move }) => work !== null || move !== undefined)
  );
}
