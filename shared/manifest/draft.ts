import { formatPath, type DocumentPath } from "#shared/contract/check-document.ts";
import type { ManifestChange } from "#shared/contract/manifest.ts";
import type { DatabaseReports } from "#shared/databases/data-loss-warnings.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import { whyReleaseIsBusy } from "#shared/instances/before-release-plans.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import type { JobSpec, StepSpec } from "#shared/jobs/job-spec.ts";
import type { Loss } from "#shared/model/data-loss-warning.ts";
import { forecastJob } from "#shared/planner/data-loss-forecast.ts";
import { type PlanningContext } from "#shared/planner/job-planner.ts";
import { ruleAt, tryCommand, type Command } from "#shared/registry/command-catalog.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import type { SettingChange } from "#shared/registry/queries/settings.ts";
import type { Stage } from "#shared/registry/records/job.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { cloneState } from "#shared/registry/state-transaction.ts";
import type { ImageSpec } from "#shared/contract/manifest-fields.ts";
import { runToCompletion, type Steps } from "#shared/lib/time-slicing.ts";
import { deletingInstances, releasingInstances } from "#shared/registry/queries/instances.ts";
import { busyNodesOf } from "#shared/registry/queries/scaling-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { reserveDisk } from "#shared/databases/plans/disk-reservations.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { reduceAsDeployer } from "#shared/registry/deployers/command-limits.ts";
import type { Deployer } from "#shared/registry/deployers/own-objects.ts";
import { isOwnPath, requireOwnChange } from "./deployer-manifest.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";
import { HAND_OVER_TASK } from "#shared/instances/volumes/move-plans.ts";
import { volumeSetsOf } from "#shared/registry/queries/volumes.ts";
import { syncOwnVolumes } from "#shared/registry/reducers/own-volumes.ts";
import { reassignSet } from "#shared/registry/reducers/volume-replica.ts";

export interface ApplyOptions {
  /** The user who applies the manifest. */
  readonly by: string;
  /** Set if that user is a deployer. */
  readonly deployer?: Deployer | null;
  readonly prunes: boolean;
  /** The images that the CLI has pulled, by their source. */
  readonly pulled?: Readonly<Record<string, ImageSpec>>;
  readonly newUuid: () => string;
  /** Returns a setting's name and value as the registry stores them. Throws `bad_request`. */
  readonly parseSetting: (name: string, value: unknown) => Pick<SettingChange, "key" | "value">;
  readonly reports: DatabaseReports;
  readonly openLogins: DecryptLogins;
  readonly cipher: ValueCipher;
}

/** One change and the job steps that make it. */
export interface PlannedChange extends ManifestChange {
  /** Where the manifest asks for the change. */
  readonly path: DocumentPath;
  readonly steps: readonly StepSpec[];
  /** Further steps, which cannot be tried because they need what hosts do in the earlier ones. */
  readonly untriedSteps?: readonly StepSpec[];
  readonly locks?: JobSpec["locks"];
  /** Set if the change can destroy disks that the manifest still lists. */
  readonly needsForce?: boolean;
}

export function invalid(path: DocumentPath, rule: string): AppError {
  return new AppError("bad_request", { field: formatPath(path) || "body", rule });
}

/** A copy of the registry on which each change is tried, so that later ones are planned on top of it. */
export class Draft {
  readonly options: ApplyOptions;
  /** The cluster before any change. */
  readonly before: ClusterView;
  readonly view: ClusterView;
  readonly state: RegistryState;
  /** The ID under which the job acts on scaling groups. */
  readonly action: string;
  readonly changes: ManifestChange[] = [];
  readonly stages: Stage[] = [];
  /** The losses by their text. `configurationLosses` finds the rest in the finished draft. */
  readonly losses = new Map<string, Loss>();
  readonly locks = new Set<string>();
  readonly notes: string[] = [];
  /** Names of the databases to create. Only hosts can do that, so the draft's registry lacks them. */
  readonly newDatabases = new Set<string>();
  /** The images of the manifest's workloads, by name. An address may name one that is planned later. */
  readonly listedInstances = new Map<string, string | undefined>();
  readonly listedGroups = new Map<string, string | undefined>();
  /** The names of the changed scaling groups that the job must wait for, by ID. They roll out side by side. */
  readonly awaitedGroups = new Map<string, string>();
  /** The changed instances that must pass their health check before the job ends. */
  readonly awaitedInstances: Pick<Instance, "uuid" | "name">[] = [];
  readonly #planning: PlanningContext;
  readonly #plannedDisk = new Map<MemberId, number>();

  constructor(planning: PlanningContext, options: ApplyOptions) {
    const { clusterView } = planning;
    this.options = options;
    this.before = { ...clusterView, registry: cloneState(clusterView.registry) };
    this.state = cloneState(clusterView.registry);
    this.view = { ...clusterView, registry: this.state, plannedDisk: this.#plannedDisk };
    this.action = options.newUuid();
    this.#planning = { ...planning, clusterView: this.view };
  }

  /** Adds a change as a stage of the job. Throws `bad_request` if the cluster would refuse it. */
  add(change: PlannedChange): void {
    runToCompletion(this.addInSteps(change));
  }

  /** Like `add`, for a change that may concern many instances. */
  *addInSteps({
    path,
    steps,
    untriedSteps = [],
    locks = [],
    needsForce = false,
    ...change
  }: PlannedChange): Steps<void> {
    const { deployer } = this.options;
    if (deployer) requireOwnChange(this.state, deployer, { ...change, path });
    yield* this.#try(path, steps, needsForce);
    this.changes.push(change);
    this.stages.push({
      text: `${change.action} ${change.kind} ${change.name}`.trim(),
      steps: [...steps, ...untriedSteps],
    });
    for (const { object } of locks) this.locks.add(object);
  }

  /** Adds the stage that precedes a workload's change, if it has steps. Throws while an earlier one is running. */
  addBeforeRelease(path: DocumentPath, name: string, steps: readonly StepSpec[]): void {
    const { deployer } = this.options;
    // The change itself follows, and is refused with the fields that differ.
    if (deployer && !isOwnPath(this.state, deployer, path)) return;
    const busy = whyReleaseIsBusy(this.view, name);
    if (busy !== null) throw invalid(path, busy);
    if (steps.length === 0) return;
    runToCompletion(this.#try([...path, "before_release"], steps, false));
    this.stages.push({ text: `run before_release of ${name}`, steps: [...steps] });
    this.notes.push(`The before_release of ${name} runs first; if it fails, the later changes are not made.`);
  }

  *#try(path: DocumentPath, steps: readonly StepSpec[], needsForce: boolean): Steps<void> {
    for (const step of steps) {
      const job = { ops: [{ name: "APPLY", params: { id: this.action }, steps: [step] }] };
      const { losses, planned, warnings } = yield* forecastJob(this.#planning, job, this.options.reports);
      this.notes.push(...warnings);
      for (const loss of losses)
        this.losses.set(loss.text, needsForce && loss.of === "data" ? { ...loss, needs_force: true } : loss);
      const refusal = yield* this.#run(planned);
      if (refusal?.kind === "forbidden") throw AppError.of(refusal);
      if (refusal !== null) throw invalid(path, this.#explain(refusal));
    }
  }

  /** Adds housekeeping to the last change. */
  extendLastStage(all: readonly Command[]): void {
    const last = this.stages.at(-1);
    const step = { do: "commands", commands: all } as const;
    if (all.length > 0 && runToCompletion(this.#run([step])) === null) last?.steps.push(step);
  }

  /** A scaling group's action only reports that it failed. Its nodes have the reason. */
  #explain(refusal: Refusal): string {
    const failed = this.state.groupNodes
      .values()
      .find(({ action, status }) => action === this.action && status === "error");
    return failed?.reason ?? AppError.of(refusal).message;
  }

  *#run(steps: readonly StepSpec[]): Steps<Refusal | null> {
    const { state } = this;
    for (const step of steps) {
      if (step.do === "fail") return step.error;
      reserveDisk(state, step, this.#plannedDisk);
      if (step.do === "until") this.#finishWork();
      if (step.do === "hosts" && step.work === HAND_OVER_TASK) this.#handOverVolumes();
      if (step.do !== "commands") continue;
      let { deployer } = this.options;
      for (const command of step.commands) {
        // The leader submits the later stages, so their commands are checked here.
        const unsupported = checkRulesLevel(state, command, this.#planning.at);
        if (unsupported !== null) return unsupported;
        state.index += 1;
        const entry = { index: state.index, at: this.#planning.at, by: this.options.by };
        const reduce = () => ruleAt(state, command.type)?.reduce(state, command, entry);
        const outcome = deployer ? reduceAsDeployer(state, deployer, command, reduce) : reduce();
        // The commands after a change of a group are a forecast of the reconciler's.
        if (command.type === "scalinggroup.define") deployer = null;
        if (outcome?.ok === false) return outcome.refusal;
        yield;
      }
    }
    return null;
  }

  #handOverVolumes(): void {
    const { state } = this;
    const moving = state.volumes.values().filter(({ next }) => next !== null);
    for (const set of volumeSetsOf(state, [...moving])) {
      const to = set.volumes[0]?.next ?? set.host;
      reassignSet(state, set, { to }, { index: state.index, at: this.#planning.at, by: "agent" });
    }
  }

  /** Stands in for the hosts and the leader, which a waiting job relies on. */
  #finishWork(): void {
    const { instances, groupNodes } = this.state;
    for (const { uuid } of deletingInstances(this.state)) {
      instances.delete(uuid);
      syncOwnVolumes(this.state, uuid);
    }
    for (const { uuid, term } of releasingInstances(this.state))
      tryCommand(this.state, { type: "instance.released", uuid, term }, this.#planning.at);
    for (const node of busyNodesOf(this.state, this.action)) {
      if (node.work === "delete") groupNodes.delete(node.id);
      else groupNodes.set(node.id, { ...node, work: null });
    }
  }
}
