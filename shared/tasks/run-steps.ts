import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { TASK_TEMPLATE_FIELDS } from "#shared/contract/tasks.ts";
import { pinImage } from "#shared/instances/image-offers.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { invalidFields } from "#shared/model/instance-fields.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { constraintsOf } from "#shared/instances/leader-placement-steps.ts";
import { placeNewInstances } from "#shared/instances/operation-plans.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";
import { oneOffOrder } from "#shared/manifest/one-off-order.ts";
import { describeScalingGroup } from "#shared/manifest/scaling-group-spec.ts";
import type { InstanceReport } from "#shared/model/instance-reports.ts";
import { REFERENCES_MS_MAX, START_FAILURE_MS_MAX } from "#shared/model/one-off-instances.ts";
import { COMMAND_TIMEOUT_S } from "#shared/model/tasks.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { describeHold, holdOf } from "#shared/registry/queries/held-workloads.ts";
import { hasOneOffStarted, runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Run } from "#shared/registry/records/task.ts";
import { RUN_REASON_CHARS_MAX } from "#shared/registry/reducers/run.ts";
import { addressReadiness, databaseReadiness } from "#shared/scaling-groups/reference-readiness.ts";

// Takes a run from `pending` to its end. The instance's host starts it at most once, and reports how it ends.

/** How long a host may take to download and unpack the image. */
const PREPARATION_MS_MAX = 3_600_000;
/** How long an instance waits for its user's command. */
const ATTACH_MS_MAX = 60_000;

export type RunCommand = Extract<
  Command,
  { readonly type: "run.place" | "run.wait" | "run.start" | "run.end" }
>;

/** What the leader has observed of one run. */
export interface RunContext {
  readonly view: ClusterView;
  /** How long the run has had its status, at least. */
  readonly inStatusMs: number;
  /** How long its host has reported the same state of its instance. */
  readonly inReportMs: number;
  readonly isDown: (host: MemberId) => boolean;
  /** Whether a host is down, and its leases have ended with the processes that they covered. */
  readonly isLost: (host: MemberId) => boolean;
  /** False while another placement is being committed. */
  readonly mayPlace: boolean;
  readonly newUuid: () => string;
}

const instancesByTask = defineIndex((one: Instance) => {
  const owner = runOwnerOf(one);
  return owner?.kind === "task" ? [owner.name] : [];
});

/** Returns the next command for an active run, or null if it is to be left alone. */
export function runStep(context: RunContext, run: Run): RunCommand | null {
  return run.instance === null ? pendingStep(context, run) : placedStep(context, run, run.instance);
}

/** Returns what a run's host reports of its instance. */
export function reportOfRun(view: ClusterView, { instance }: Run) {
  const reports = instance && liveReportOf(view, instance.host)?.instances?.instances;
  return reports?.find(({ uuid }) => uuid === instance?.uuid);
}

function commandsFor({ id, instance }: Run) {
  const seen = { id, instance: instance?.uuid ?? null };
  const cut = (reason: string): string => reason.slice(0, RUN_REASON_CHARS_MAX).toWellFormed();
  return {
    start: { type: "run.start", ...seen } as const,
    wait: (reason: string) => ({ type: "run.wait", ...seen, reason: cut(reason) }) as const,
    end: (reason: string, code: number | null = null) =>
      ({ type: "run.end", ...seen, exit_code: code, reason: cut(reason) }) as const,
  };
}

function pendingStep(context: RunContext, run: Run): RunCommand | null {
  const { view, inStatusMs, mayPlace } = context;
  const { wait, end } = commandsFor(run);
  const waitFor = (reason: string, limitMs = REFERENCES_MS_MAX): RunCommand | null => {
    if (inStatusMs >= limitMs) return end(`it could not start: ${reason}`);
    return wait(reason).reason === run.reason ? null : wait(reason);
  };
  const spec = specOf(view, run);
  if (spec === null) return end(`${run.owner.name} has been deleted`);
  // The previous run's `stop_timeout_s` bounds this wait.
  if (isPreviousRunStopping(context, run)) return waitFor("the previous run is still stopping", Infinity);
  const unready = whyUnready(view, spec);
  if (unready !== null) return waitFor(unready);
  if (!mayPlace) return null;
  try {
    const placed = placement(context, run, spec);
    return typeof placed === "string" ? waitFor(placed) : { type: "run.place", id: run.id, create: placed };
  } catch (error) {
    return end(`it could not start: ${errorMessage(error)}`);
  }
}

/** Returns why no command can run in a group's release, or null if one can. */
export function whyNoCommand(view: ClusterView, group: ScalingGroup): string | null {
  const { image = "" } = releaseOf(view, group);
  const subject = { kind: pinImage(view, image).kind, system: image, disks: [] };
  return invalidFields(view.registry, subject, { command: ["sh"] })[0]?.rule ?? null;
}

/** A command runs in the release that has proven itself, not in one that is still rolling out. */
function releaseOf(view: ClusterView, group: ScalingGroup): InstanceSpec {
  const profile = group.desiredState?.stable?.profile ?? group.profile;
  const release = describeScalingGroup(view, { ...group, profile });
  return pickFields(
    release,
    TASK_TEMPLATE_FIELDS.filter((field) => field !== "stop_timeout_s"),
  );
}

function specOf(view: ClusterView, { owner }: Run): InstanceSpec | null {
  if (owner.kind === "task") return view.registry.tasks.get(owner.id)?.template ?? null;
  const group = view.registry.scalingGroups.get(owner.id);
  return group === undefined ? null : releaseOf(view, group);
}

function isPreviousRunStopping({ view, isLost }: RunContext, { owner }: Run): boolean {
  if (owner.kind !== "task") return false;
  return [...instancesByTask(view.registry.instances).get(owner.name)].some(
    (one) => hasOneOffStarted(one) && !isLost(one.host ?? one.former ?? ""),
  );
}

function whyUnready(view: ClusterView, spec: InstanceSpec): string | null {
  const { addresses, databases } = targetsOf(view.registry, spec);
  const all = [
    ...addresses.map((name) => [name, addressReadiness(view, name)] as const),
    ...databases.map((name) => [`the database ${name}`, databaseReadiness(view, name, "")] as const),
  ];
  const reasons = all.flatMap(([what, found]) =>
    "why" in found ? `${what} is not ready: ${found.why}` : [],
  );
  return reasons[0] ?? null;
}

/** Returns the command that creates a run's instance, or why no host can take it. */
function placement({ view, newUuid }: RunContext, { owner }: Run, spec: InstanceSpec) {
  const { wish: request, where } = oneOffOrder({ view, path: [], newUuid }, spec, owner);
  const [found] = placeNewInstances(view, [{ ...request, wanted: "up" }], constraintsOf(view, where));
  if (found?.host) {
    const { type: _type, ...create } = found.create;
    return create;
  }
  return new AppError("no_host_fits", { instance: owner.name, reasons: found?.reasons ?? [] }).message;
}

function placedStep(context: RunContext, run: Run, placed: NonNullable<Run["instance"]>): RunCommand | null {
  const { view, inStatusMs, inReportMs, isDown, isLost } = context;
  const { registry } = view;
  const { start, wait, end } = commandsFor(run);
  const [instance, host] = [registry.instances.get(placed.uuid), nameOf(registry, placed.host)];
  const { owner, status, timeoutS = registry.tasks.get(owner.id)?.timeoutS ?? COMMAND_TIMEOUT_S } = run;
  const isOfJob = owner.kind === "release";
  // The job starts the instance once its databases and addresses accept connections.
  if (isOfJob && instance && !instance.deleting && instance.started === instance.installed) return null;
  const report = reportOfRun(view, run);
  const runningMs = status === "running" ? inStatusMs : null;
  const ending = endingOf(registry, instance, { report, inReportMs, runningMs, timeoutS });
  if (ending !== null) return end(ending.reason, ending.exitCode);
  const hasMoved = instance?.host !== placed.host;
  // Until a host has recorded the start, another one can take the run. A job's steps are bound to the host.
  if (!isOfJob && instance && !hasOneOffStarted(instance) && (isDown(placed.host) || hasMoved))
    return wait(`${host} does not respond`);
  if (isLost(placed.host) || hasMoved)
    return end(`${host} was lost during the run, which may have done a part of its work`);
  if (status === "running") return null;
  if (report?.state === "up") {
    if (owner.kind !== "group") return start;
    return inReportMs >= ATTACH_MS_MAX ? end("no command was attached") : null;
  }
  return inStatusMs >= PREPARATION_MS_MAX ? end(`${host} did not start it within an hour`) : null;
}

interface Progress extends Pick<RunContext, "inReportMs"> {
  readonly report: InstanceReport | undefined;
  /** Null until the command runs. */
  readonly runningMs: number | null;
  readonly timeoutS: number;
}

/** Returns how a run ends, according to its instance, or null if it goes on. */
export function endingOf(
  registry: ClusterView["registry"],
  instance: Instance | undefined,
  { report, inReportMs, runningMs, timeoutS }: Progress,
): Pick<Run, "reason" | "exitCode"> | null {
  const failure = (reason: string) => ({ reason, exitCode: null });
  const { state, end, why } = report ?? {};
  if (state === "ended" && end) return { reason: end.code === 0 ? "" : end.why, exitCode: end.code ?? null };
  if (instance?.wanted !== "up") return failure("its instance was stopped");
  if (runningMs !== null)
    return runningMs >= timeoutS * 1000 ? failure(`it did not finish within ${timeoutS} s`) : null;
  if (state === "failed" && inReportMs >= START_FAILURE_MS_MAX)
    return failure(`it could not start on ${nameOf(registry, instance.host ?? "")}: ${why}`);
  const hold = state === "down" ? holdOf(registry, instance) : null;
  return hold && failure(`it does not run, because ${runOwnerOf(instance)?.name} ${describeHold(hold)}`);
}
