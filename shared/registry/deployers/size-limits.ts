import type { Refusal } from "#shared/errors/kinds.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { isActiveRun } from "#shared/lib/run-status.ts";
import { cpuLimitOf } from "#shared/model/vcpus.ts";
import { addressOfGroup } from "#shared/registry/queries/addresses.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { deletingInstances } from "#shared/registry/queries/instances.ts";
import { defaultBatchOf } from "#shared/registry/queries/reconciled-groups.ts";
import { RUN_STOP_S_DEFAULT } from "#shared/registry/queries/stop-timeouts.ts";
import { runsOf, taskNamed } from "#shared/registry/queries/tasks.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { Run, Task } from "#shared/registry/records/task.ts";
import type { WorkloadSizes } from "#shared/registry/records/workload-sizes.ts";
import type { Outcome } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { fieldsOfProfile } from "./workload-fields.ts";

// A deployer stays within the sizes that an administrator has given its workloads. A record has `givenSizes` only after
// another user has changed them; until then, its own sizes are the limit.

type State = Readonly<RegistryState>;
type Workload = Instance | ScalingGroup | Task;
type AnyCommand = {
  readonly type: string;
  readonly id?: unknown;
  readonly uuid?: unknown;
  readonly name?: unknown;
};

/** The defaults of a profile's properties. */
const PROFILE_DEFAULTS = { memory: 128, vcpus: 1 };
/** A command's run ends a moment after its session, so a script's next command must fit beside it. */
const COMMANDS_MIN = 2;
/** How many of a workload's one-off instances may still be stopping when a deployer starts another. */
const STOPPING_RUNS_MAX = 1;

/** For each size, a phrase with `%` for the workload, and the field with which an administrator raises it. */
const WORDS: Readonly<Record<keyof WorkloadSizes, (limit: number) => readonly [string, string]>> = {
  memory: (limit) => [`give % more than ${formatBytes(limit * 2 ** 20)} of memory`, "`memory`"],
  cpuLimit: (limit) => [`let % use more CPUs than ${limit}`, "`vcpus`"],
  reservedCpus: (limit) => [`let % reserve more CPUs than ${limit}`, "`vcpus`"],
  spindles: (limit) => [`give % more spindles than ${limit}`, "`spindles`"],
  instances: (limit) => [`give % more instances than ${limit}`, "`size` or `max`"],
  surge: (limit) => [`give % more extra instances during a rollout than ${limit}`, "`update`"],
  stopTimeoutS: (limit) => [`give the runs of % more than ${limit} s to stop`, "`stop_timeout_s`"],
};
const SIZE_NAMES = Object.keys(WORDS) as readonly (keyof WorkloadSizes)[];

function sizesOf(state: State, workload: Workload): WorkloadSizes {
  const each = (memory: number, vcpus: number) => ({
    memory,
    reservedCpus: vcpus,
    cpuLimit: cpuLimitOf({ vcpus }),
    spindles: 0,
    instances: 0,
    surge: 0,
    stopTimeoutS: 0,
  });
  if ("uuid" in workload)
    return { ...each(workload.memory.max, workload.vcpus), spindles: workload.spindles };
  if ("template" in workload) {
    const { memory, vcpus, stop_timeout_s: stopS } = workload.template;
    return { ...each(memory, vcpus), stopTimeoutS: stopS ?? RUN_STOP_S_DEFAULT };
  }
  const { memory, vcpus, spindles } = fieldsOfProfile(state.profiles.get(workload.profile)?.spec ?? {});
  const instances = Math.max(workload.desired, workload.maxSize);
  const { surge, batch = defaultBatchOf(instances) } = workload.desiredState?.update ?? {};
  const mayOverlap =
    instances > 1 || workload.policies.length > 0 || addressOfGroup(state, workload) !== undefined;
  return {
    ...each(Number(memory ?? PROFILE_DEFAULTS.memory), Number(vcpus ?? PROFILE_DEFAULTS.vcpus)),
    spindles: Number(spindles ?? 0),
    instances,
    surge: (surge ?? mayOverlap) ? Math.min(batch, instances) : 0,
  };
}

/** An operator may have made a workload larger than it was given, and a deployer need not undo that. */
function limitsOf(state: State, workload: Workload): WorkloadSizes {
  const sizes = sizesOf(state, workload);
  const larger = SIZE_NAMES.map((name) => [name, Math.max(sizes[name], workload.givenSizes?.[name] ?? 0)]);
  return Object.fromEntries(larger);
}

const beyondLimit = (action: string, field: string): Refusal => ({
  kind: "forbidden",
  facts: { needs: `${action}: only an administrator can raise that limit, with its ${field}` },
});

/**
 * Call it before a deployer changes a workload, or adds a one-off instance of it. The result refuses a record that is
 * larger than the workload's limits.
 */
export function sizeCheckOf(
  state: State,
  workload: Workload,
  label: string,
): (after: Workload) => Refusal | null {
  const limits = limitsOf(state, workload);
  return (after) => {
    const sizes = sizesOf(state, after);
    const exceeded = SIZE_NAMES.find((name) => !(sizes[name] <= limits[name]));
    if (exceeded === undefined) return null;
    const [action, field] = WORDS[exceeded](limits[exceeded]);
    return beyondLimit(
      action.replace("%", () => label),
      field,
    );
  };
}

/** Refuses a deployer a further one-off instance of a workload. The registry limits the active runs of other kinds. */
export function refuseMoreRuns(state: State, { kind, id, name }: Run["owner"]): Refusal | null {
  const group = state.scalingGroups.get(id);
  if (kind === "group" && group !== undefined) {
    const limit = Math.max(COMMANDS_MIN, limitsOf(state, group).instances);
    const isOfDeployer = ({ owner, by }: Run): boolean =>
      owner.kind === "group" && state.users.get(by ?? "")?.role === "deployer";
    if (runsOf(state, id).filter((run) => isActiveRun(run) && isOfDeployer(run)).length < limit) return null;
    return beyondLimit(`run more commands at once in scaling group ${name} than ${limit}`, "`size` or `max`");
  }
  const stopping = deletingInstances(state).filter(
    (one) => runOwnerOf(one)?.id === id && state.members.get(one.host ?? "")?.failedAt === null,
  );
  if (stopping.length <= STOPPING_RUNS_MAX) return null;
  const needs = `start a run of ${name} while ${stopping.length} others are stopping: wait, or ask an administrator`;
  return { kind: "forbidden", facts: { needs } };
}

/** Applies a command of a job with `reduce`, and keeps track of the sizes that an administrator has given. */
export function withGivenSizes(
  state: RegistryState,
  { command, isByAdministrator }: { readonly command: AnyCommand; readonly isByAdministrator: boolean },
  reduce: () => Outcome | undefined,
): Outcome | undefined {
  const before = workloadOf(state, command);
  if (before === undefined || (isByAdministrator && before.givenSizes === undefined)) return reduce();
  const sizes = sizesOf(state, before);
  const outcome = reduce();
  const after = workloadOf(state, command);
  if (outcome?.ok !== true || after === undefined) return outcome;
  if (canonicalJson(sizesOf(state, after)) === canonicalJson(sizes)) return outcome;
  const { givenSizes = sizes, ...others } = after;
  const next = isByAdministrator ? others : { ...others, givenSizes };
  if ("uuid" in next) state.instances.set(next.uuid, next);
  else if ("template" in next) state.tasks.set(next.id, next);
  else state.scalingGroups.set(next.id, next);
  return outcome;
}

/** Returns the workload whose sizes a command may change, if a deployer can have it. */
function workloadOf(state: State, { type, id, uuid, name }: AnyCommand): Workload | undefined {
  if (type === "task.define") return taskNamed(state, String(name));
  if (type === "instance.change") return state.instances.get(String(uuid));
  const group = state.scalingGroups.get(String(id));
  return group?.desiredState === undefined ? undefined : group;
}
