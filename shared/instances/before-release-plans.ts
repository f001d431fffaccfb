import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { INSTANCE_LEASE_MS } from "#shared/lib/limits.ts";
import { REFERENCES_MS_MAX, type ReleaseOwner } from "#shared/model/one-off-instances.ts";
import { releaseAt, releaseOwnerIn } from "#shared/registry/level-6/instance-metadata.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { targetsOf, type Targets } from "#shared/registry/queries/workload-references.ts";
import { JOB_STEP_MS_MAX } from "#shared/registry/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { TaskOutcome } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ClusterView } from "./cluster-view.ts";
import type { PlacementConstraints } from "./host-selection.ts";
import {
  commands,
  DISK_TASK_TIMEOUT_MS,
  hostTaskStep,
  instancePlan,
  noCapacityFailure,
  refusedPlan,
  type InstancePlan,
} from "./job-steps.ts";
import { placeNewInstances, type NewInstance } from "./operation-plans.ts";
import { defineIndex } from "#shared/lib/indexed-map.ts";

export const AWAIT_REFERENCES_TASK = "instances.await-references";
export const AWAIT_EXIT_TASK = "instances.await-exit";
/** How long those tasks wait for a silent host. By then, its lease has ended, and the command with it. */
export const HOST_SILENCE_MS_MAX = 2 * INSTANCE_LEASE_MS;

/** Lets a task report its own timeout, with the cause, before the leader ends it. */
const REPORT_MS = 60_000;
const STOP_GRACE_S = 10;
const REMOVAL_MS_MAX = 30_000;

/** The step in which a host waits until databases and addresses accept connections. */
export function awaitReferencesStep(
  host: Pick<Member, "peer">,
  params: Targets & { readonly name: string; readonly timeout_ms: number },
): StepSpec {
  return hostTaskStep(AWAIT_REFERENCES_TASK, host, { ...params }, params.timeout_ms + REPORT_MS);
}

/** Plans the run of a `before_release`: shared/tasks/run-steps.ts ends it, and the job then removes its instance. */
export function runBeforeRelease(
  view: ClusterView,
  order: { readonly wish: NewInstance; readonly timeout_s: number; readonly owner?: ReleaseOwner },
  constraints: PlacementConstraints,
): InstancePlan {
  const { wish: spec, timeout_s: timeoutS, owner = releaseOwnerIn(spec.metadata) } = order;
  const [{ uuid }, { name }] = [spec, owner];
  const busy = whyReleaseIsBusy(view, name);
  if (busy !== null) return refusedPlan(`release ${name}`, busy);
  const [found] = placeNewInstances(view, [spec], constraints);
  if (found === undefined || found.host === null)
    return noCapacityFailure(spec.name, found ?? { host: null, reasons: [] });
  const { host, create, log } = found;
  const release = { ...create, type: "run.release", host: host.peer, owner, timeout_s: timeoutS } as const;
  const references = targetsOf(view.registry, spec);
  const removal = {
    do: "commands",
    commands: [
      { type: "instance.stop", uuid, grace_s: STOP_GRACE_S },
      { type: "instance.delete", uuid },
    ],
  } as const;
  const gone = { ...untilGone(uuid, REMOVAL_MS_MAX), lenient: true } as const;
  // The command's time limit does not include the download of its image.
  const limitMs = Math.min(timeoutS * 1000 + DISK_TASK_TIMEOUT_MS, JOB_STEP_MS_MAX);
  const steps: readonly StepSpec[] = [
    commands(releaseAt(view.registry, release, create)),
    awaitReferencesStep(host, { ...references, name, timeout_ms: REFERENCES_MS_MAX }),
    commands({ type: "instance.start", uuid }),
    hostTaskStep(AWAIT_EXIT_TASK, host, { uuid, name, timeout_s: timeoutS }, limitMs),
    { ...removal, only: "rollback" },
    { ...gone, only: "rollback" },
    removal,
    gone,
  ];
  return instancePlan(uuid, host, steps, log);
}

/** A move would end the command, so a drain waits until the instance is gone. */
export function awaitOneOff({ uuid }: Pick<Instance, "uuid">): InstancePlan {
  return instancePlan(uuid, null, [untilGone(uuid, DISK_TASK_TIMEOUT_MS)]);
}

function untilGone(uuid: string, timeout_ms: number): Extract<StepSpec, { do: "until" }> {
  return { do: "until", conditions: [{ topic: "instances", id: uuid, is: { gone: true } }], timeout_ms };
}

/** Returns the outcome of a task of `before_release` whose host is lost. The command is not run elsewhere. */
export function lostHostOutcome(host: string, { name }: Readonly<Record<string, unknown>>): TaskOutcome {
  const reason = `${host} was lost during its before_release, which may have run in part`;
  return { ok: false, error: { kind: "change_refused", facts: { what: `release ${String(name)}`, reason } } };
}

/** Returns why a group or instance cannot get another release now, or null if it can. */
export function whyReleaseIsBusy({ registry }: ClusterView, name: string): string | null {
  const [running] = oneOffsByOwner(registry.instances).get(name);
  return running === undefined
    ? null
    : `its before_release is still running as ${running.name}; wait for that job, or cancel it`;
}

const oneOffsByOwner = defineIndex((one: Instance) => {
  const owner = runOwnerOf(one);
  return owner?.kind === "release" && !one.deleting ? [owner.name] : [];
});
