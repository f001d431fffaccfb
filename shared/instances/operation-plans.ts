import type { StepSpec } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Command, CommandOf } from "#shared/registry/command-catalog.ts";
import { whyAddressIsNeeded } from "#shared/registry/queries/addresses.ts";
import { volumeGroupUsageOf } from "#shared/registry/queries/instance-disks.ts";
import { hasLocalDisks, hasLostDisks, hasUnreplicatedData } from "#shared/registry/queries/instances.ts";
import { invalidFields } from "#shared/model/instance-fields.ts";
import { optionsOf, type Instance, type InstanceOptions } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import {
  allocate,
  type Allocation,
  type AllocationFailure,
  type PlacementConstraints,
} from "./host-selection.ts";
import { withAddresses, withMacs, type NicRequest } from "./nics.ts";
import { coldMoveSteps } from "./move-plans.ts";
import { osVerificationSteps } from "./os-definitions.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";
import { whyReservedPortOfInstance } from "./reserved-ports.ts";
import { fixedPortOf } from "./fixed-ports.ts";
import {
  isHostResponsive,
  catchUpStep,
  commands,
  failedPlan,
  refusedPlan,
  noHostFailure,
  hostOf,
  markCreatedStep,
  DISK_TASK_TIMEOUT_MS,
  noCapacityFailure,
  hostTaskStep,
  settleStep,
  START_MS_MAX,
  unreachableFailure,
  instancePlan,
  type InstancePlan,
} from "./job-steps.ts";
import { RESTORE_TASK } from "./backup-plans.ts";
import { takesFinalBackup, waiveFinalBackup } from "./disk-removal.ts";
import { findExport } from "./export-lookup.ts";
import { sharedCpuModel } from "./cpu-selection.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { hostLoad } from "#shared/registry/queries/host-load.ts";
import type { AllocationRequest } from "./host-evaluation.ts";
import { authenticationOf } from "#shared/registry/queries/usable-backups.ts";
import { STOP_S_DEFAULT, stopTimeoutOf } from "#shared/registry/queries/stop-timeouts.ts";

// Plans every instance operation. All dialects use these plans and add their own operation names and parameters.

/** A request for a new instance, with all UUIDs already generated. */
export type NewInstance = Omit<
  CommandOf<"instance.create">,
  "type" | "host" | "memory_room" | "secondary" | "cpu_model" | "nics" | "disks"
> & { readonly nics: readonly NicRequest[]; readonly disks: Instance["disks"] };

export const EXPORT_TASK = "instances.export";
export const IMPORT_TASK = "instances.import";
export const RECREATE_DISKS_TASK = "instances.remake";

function graceOf({ registry }: ClusterView, instance: Instance): number {
  return stopTimeoutOf(registry, instance) ?? STOP_S_DEFAULT.request;
}

export function createInstance(
  view: ClusterView,
  spec: NewInstance,
  constraints: PlacementConstraints = {},
): InstancePlan {
  const [plan] = createInstances(view, [spec], constraints);
  return plan as InstancePlan;
}

/** Plans creating several instances, counting the earlier ones as already placed. */
export function createInstances(
  view: ClusterView,
  specs: readonly NewInstance[],
  constraints: PlacementConstraints = {},
): readonly InstancePlan[] {
  return placeNewInstances(view, specs, constraints).map((found, i) => {
    const { uuid, name } = specs[i] as NewInstance;
    if (found.host === null) return noCapacityFailure(name, found);
    const { host, create, log } = found;
    const replicaSteps = create.secondary === undefined ? [] : [catchUpStep(uuid, host)];
    const steps = [commands(create), settleStep(uuid, host, DISK_TASK_TIMEOUT_MS), markCreatedStep(uuid)];
    return instancePlan(uuid, host, [...steps, ...replicaSteps], log);
  });
}

interface Creation extends Pick<Allocation, "host" | "log"> {
  readonly create: CommandOf<"instance.create">;
}

export function placeNewInstances(
  view: ClusterView,
  specs: readonly NewInstance[],
  constraints: PlacementConstraints,
): readonly (Creation | AllocationFailure)[] {
  const allocatedNics: NicRequest[] = [];
  const full = new Map<number, string>();
  const guests = specs.map((spec, i): AllocationRequest => {
    const { disk_template: diskTemplate, nics: requested, ...same } = spec;
    const nics = withAddresses(view.registry, requested, allocatedNics);
    if (typeof nics === "string") full.set(i, nics);
    else allocatedNics.push(...nics);
    return {
      ...same,
      diskTemplate,
      nics: withMacs(view.registry, typeof nics === "string" ? requested : nics),
    };
  });
  return allocate(view, guests, constraints).map((found, i) => {
    const reason = full.get(i);
    if (reason !== undefined) return { host: null, reasons: [reason] };
    if (found.host === null) return found;
    const { host, secondary, memoryCapacity, log } = found;
    const { nics } = guests[i] as AllocationRequest;
    const spec = specs[i] as NewInstance;
    const cpuModel = INSTANCE_KINDS[spec.kind].isVm ? sharedCpuModel(view, host, spec) : undefined;
    const place = {
      ...(cpuModel !== undefined && { cpu_model: cpuModel }),
      host: host.peer,
      memory_room: memoryCapacity,
      ...(secondary && { secondary: secondary.peer }),
    };
    return { host, log, create: { type: "instance.create", ...spec, nics: [...nics], ...place } };
  });
}

/** Plans starting an instance. One that is already running is unaffected. */
export function startInstance(view: ClusterView, instance: Instance): InstancePlan {
  return commandAndSettle(view, instance, { type: "instance.start", uuid: instance.uuid }, START_MS_MAX);
}

/**
 * Plans a stop, even on an unresponsive host, where the instance stays down after recovery. `offline` forbids starts
 * until the next plain stop.
 */
export function stopInstance(
  view: ClusterView,
  instance: Instance,
  {
    graceS = graceOf(view, instance),
    offline = false,
  }: { readonly graceS?: number; readonly offline?: boolean } = {},
): InstancePlan {
  const { uuid } = instance;
  const stop: Command = { type: "instance.stop", uuid, grace_s: graceS, ...(offline && { offline }) };
  const host = hostOf(view, instance);
  if (host === null || !isHostResponsive(view, host))
    return instancePlan(
      uuid,
      host,
      [commands(stop)],
      host === null ? [] : [`${host.name} is not responding`],
    );
  return commandAndSettle(view, instance, stop, START_MS_MAX + graceS * 1000);
}

/** Plans a restart. With a `graceS` of 0, the instance is killed immediately. */
export function restartInstance(
  view: ClusterView,
  instance: Instance,
  graceS = graceOf(view, instance),
): InstancePlan {
  const restart: Command = { type: "instance.restart", uuid: instance.uuid, grace_s: graceS };
  return commandAndSettle(view, instance, restart, START_MS_MAX + graceS * 1000);
}

/** Installs the image on the first disk again, and keeps the other disks. The instance has to be down. */
export function reinstallInstance(
  view: ClusterView,
  instance: Instance,
  changes: Pick<CommandOf<"instance.reinstall">, "system" | "params"> = {},
): InstancePlan {
  const { uuid } = instance;
  const refusal = imageChangeRefusal(view, instance, changes);
  if (refusal !== null) return refusal;
  const reinstall: Command = { type: "instance.reinstall", uuid, ...changes, keep_data: true };
  const plan = commandAndSettle(view, instance, reinstall, DISK_TASK_TIMEOUT_MS);
  const steps = [...osVerificationSteps(view, instance, changes), ...plan.steps, markCreatedStep(uuid)];
  return { ...plan, steps };
}

/**
 * Lets a plan pass although the host cannot install the present image, which the reinstall is about to replace. Any
 * other failure of the host recurs in the reinstall.
 */
export function beforeReinstall(plan: InstancePlan): InstancePlan {
  return {
    ...plan,
    steps: plan.steps.map((step) => (step.do === "hosts" ? { ...step, lenient: true } : step)),
  };
}

/** Plans renaming an instance, which must be stopped. */
export function renameInstance(view: ClusterView, instance: Instance, name: string): InstancePlan {
  const { uuid } = instance;
  const inUse = name === instance.name ? null : whyAddressIsNeeded(view.registry, instance);
  if (inUse !== null) return refusedPlan(`rename ${instance.name}`, inUse);
  return instancePlan(uuid, hostOf(view, instance), [commands({ type: "instance.rename", uuid, name })]);
}

/** Plans replacing the given instance fields, even if its host is unresponsive. */
export function changeInstance(
  view: ClusterView,
  instance: Instance,
  changes: Omit<CommandOf<"instance.change">, "type" | "uuid" | "nics"> & {
    readonly nics?: readonly NicRequest[];
  },
): InstancePlan {
  const { uuid } = instance;
  const refusal = imageChangeRefusal(view, instance, changes);
  if (refusal !== null) return refusal;
  const { nics, ...others } = changes;
  const changed = { ...instance, params: changes.params ?? instance.params };
  const reserved =
    fixedPortOf(changed) === fixedPortOf(instance) ? null : whyReservedPortOfInstance(view, changed);
  if (reserved !== null) return refusedPlan(`change ${instance.name}`, reserved);
  const nicChanges = nics === undefined ? {} : { nics: withMacs(view.registry, nics) };
  const change: Command = { type: "instance.change", uuid, ...others, ...nicChanges };
  const host = hostOf(view, instance);
  const growthMib =
    volumeGroupUsageOf({ ...instance, disks: changes.disks ?? instance.disks }) -
    volumeGroupUsageOf(instance);
  if (host !== null && growthMib > 0) {
    // Check capacity first: a disk cannot shrink again, and the VM would not start without its full size.
    const taken = hostLoad(view.registry, host.peer).volumes;
    const free = Math.max(0, (liveReportOf(view, host.peer)?.instances?.volumes ?? 0) - taken);
    if (!isHostResponsive(view, host)) return unreachableFailure(host);
    const reason = `the volume group of ${host.name} has only ${free} MiB free`;
    if (growthMib > free)
      return refusedPlan(`add ${growthMib} MiB of disk space to ${instance.name}`, reason);
  }
  if (host === null || !isHostResponsive(view, host)) return instancePlan(uuid, host, [commands(change)]);
  return commandAndSettle(view, instance, change, DISK_TASK_TIMEOUT_MS);
}

/** Refuses a new image that rules out one of the instance's options. */
function imageChangeRefusal(
  { registry }: ClusterView,
  instance: Instance,
  { system: image, ...changes }: InstanceOptions & { readonly system?: string },
): InstancePlan | null {
  if (image === undefined || image === instance.system) return null;
  const [problem] = invalidFields(
    registry,
    { ...instance, system: image },
    optionsOf({ ...instance, ...changes }),
  );
  if (problem === undefined) return null;
  return refusedPlan(`give ${instance.name} the image ${image}`, `${problem.field}: ${problem.rule}`);
}

/** Plans growing the disk at `index` to `size` MiB. */
export function growDisk(view: ClusterView, instance: Instance, index: number, size: number): InstancePlan {
  const disks = instance.disks.map((disk, i) => (i === index ? { ...disk, size } : disk));
  if (index < disks.length) return changeInstance(view, instance, { disks });
  return failedPlan({ kind: "not_found", facts: { what: `disk ${index} of ${instance.name}` } });
}

/** Plans an export to a host, replacing any earlier one of that name. A running instance is stopped meanwhile. */
export function exportInstance(view: ClusterView, instance: Instance, to: Member): InstancePlan {
  const { uuid } = instance;
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  const unresponsive = [host, to].find((one) => !isHostResponsive(view, one));
  if (unresponsive !== undefined) return unreachableFailure(unresponsive);
  return instancePlan(uuid, host, [
    hostTaskStep(EXPORT_TASK, to, { uuid, from: host.peer }, DISK_TASK_TIMEOUT_MS),
  ]);
}

/** Plans creating an instance from the disks of an export or a backup. */
export function importInstance(
  view: ClusterView,
  spec: NewInstance,
  from: {
    readonly peer: MemberId;
    readonly name: string;
    readonly isBackup?: boolean;
    readonly authenticated?: boolean;
  },
  constraints: PlacementConstraints = {},
): InstancePlan {
  const isUp = spec.wanted === "up";
  const stopped = { ...spec, wanted: isUp ? "down" : spec.wanted } as const;
  const source = view.registry.members.get(from.peer);
  const needsIsolation = source && findExport(view, from.name, [source])?.found.needsIsolation;
  // The variables arrive with the disks. A stand-in for them selects a host that will accept them.
  const trial = needsIsolation && createInstance(view, { ...stopped, env: { STAND_IN: "" } }, constraints);
  if (trial?.host === null) return trial;
  const plan = createInstance(view, stopped, {
    ...constraints,
    ...(trial && { among: new Set([trial.host.peer]) }),
  });
  const { host, steps } = plan;
  if (host === null) return plan;
  const { uuid } = spec;
  const [task, params] =
    from.isBackup === true
      ? [RESTORE_TASK, { backup: from.name, isNew: true, ...authenticationOf(from) }]
      : [IMPORT_TASK, { export: from.name }];
  const fetch = hostTaskStep(task, host, { uuid, ...params, from: from.peer }, DISK_TASK_TIMEOUT_MS);
  const start = [commands({ type: "instance.start", uuid }), settleStep(uuid, host, START_MS_MAX)];
  // A failed import deletes the instance. It has not run before its disks arrive, so nothing is lost.
  const rollback: StepSpec[] = [
    {
      do: "commands",
      commands: [waiveFinalBackup(spec), { type: "instance.delete", uuid }],
      only: "rollback",
    },
    {
      do: "until",
      conditions: [{ topic: "instances", id: uuid, is: { gone: true } }],
      timeout_ms: START_MS_MAX,
      lenient: true,
      only: "rollback",
    },
  ];
  return { ...plan, steps: [...steps, fetch, ...rollback, ...(isUp ? start : [])] };
}

/**
 * Plans recreating a stopped instance's lost disks as empty ones: all, or the indexes in `places`. It moves to another
 * requested host only if all its disks, or their host, are lost.
 */
export function recreateDisks(
  view: ClusterView,
  instance: Instance,
  { places, ...constraints }: PlacementConstraints & { readonly places?: readonly number[] } = {},
): InstancePlan {
  const { uuid, name, wanted: desired, disks } = instance;
  const host = hostOf(view, instance);
  if (desired === "up") {
    const what = "recreate the disks of";
    return failedPlan({ kind: "instance_marked", facts: { instance: name, wanted: desired, what } });
  }
  if (
    hasLocalDisks(instance) &&
    !hasUnreplicatedData(view.registry, instance) &&
    !hasLostDisks(view.registry, instance)
  ) {
    const reason =
      "the instance has an up-to-date disk replica; move it to the replica's host with `muster instances move`";
    return refusedPlan(`rebuild the disks of ${name}`, reason);
  }
  if (host !== null && constraints.among?.has(host.peer) !== false) {
    if (!isHostResponsive(view, host)) return unreachableFailure(host);
    const only = places?.flatMap((place) => disks[place]?.uuid ?? []) ?? null;
    return instancePlan(uuid, host, [
      hostTaskStep(RECREATE_DISKS_TASK, host, { uuid, disks: only }, DISK_TASK_TIMEOUT_MS),
    ]);
  }
  const hostReport = host === null ? undefined : liveReportOf(view, host.peer);
  const report = hostReport?.instances?.instances.find((one) => one.uuid === uuid);
  if (host !== null && isHostResponsive(view, host) && (report?.lost?.length ?? 0) < disks.length) {
    const reason = `${host.name} is responding and still has disks of the instance; use \`muster instances move\` to change hosts`;
    return refusedPlan(`rebuild the disks of ${name}`, reason);
  }
  const without = new Set(host === null ? [] : [host.peer]);
  const [place] = allocate(view, [instance], {
    without,
    ignorePolicy: true,
    recreatesDisks: true,
    ...constraints,
  });
  if (place === undefined || place.host === null)
    return noCapacityFailure(name, place ?? { host: null, reasons: [] });
  const steps = [
    commands({ type: "instance.reinstall", uuid }),
    ...coldMoveSteps(view, instance, place.host),
    markCreatedStep(uuid),
  ];
  return instancePlan(uuid, place.host, steps, place.log);
}

interface Deletion {
  readonly graceS?: number;
  /** Allows an unresponsive host, whose files then remain. The instance's address may then be in use. */
  readonly force?: boolean;
  /** Set if the job also deletes the workloads that use the instance's address. */
  readonly evenIfUsed?: boolean;
  /** Has the host retain the instance's files, if the rules level allows that. */
  readonly retains?: boolean;
}

/** Plans stopping an instance and deleting its disks. */
export function deleteInstance(
  view: ClusterView,
  instance: Instance,
  { graceS = graceOf(view, instance), force = false, evenIfUsed = false, retains = false }: Deletion = {},
): InstancePlan {
  const { uuid } = instance;
  const host = hostOf(view, instance);
  const secondary = view.registry.members.get(instance.replica?.host ?? "");
  const unmirrored =
    secondary === undefined || !isHostResponsive(view, secondary)
      ? []
      : [commands({ type: "instance.mirror", uuid, to: null }), settleStep(uuid, secondary, START_MS_MAX)];
  if (host !== null && !isHostResponsive(view, host)) {
    if (!force) return unreachableFailure(host);
    return instancePlan(uuid, host, [...unmirrored, commands({ type: "instance.delete", uuid, force })]);
  }
  const inUse = evenIfUsed ? null : whyAddressIsNeeded(view.registry, instance);
  if (inUse !== null) return refusedPlan(`delete ${instance.name}`, inUse);
  const gone: StepSpec = {
    do: "until",
    conditions: [{ topic: "instances", id: uuid, is: { gone: true } }],
    timeout_ms: START_MS_MAX + graceS * 1000,
  };
  const stop: Command = { type: "instance.stop", uuid, grace_s: graceS };
  const deletion: Command = { type: "instance.delete", uuid, ...(retains && { retain: true }) };
  // A final backup may take long, and its failure is the job's.
  const backsUp = host !== null && takesFinalBackup(view.registry, instance);
  const backedUp = backsUp ? [settleStep(uuid, host, DISK_TASK_TIMEOUT_MS)] : [];
  return instancePlan(uuid, host, [...unmirrored, commands(stop, deletion), ...backedUp, gone]);
}

function commandAndSettle(
  view: ClusterView,
  instance: Instance,
  command: Command,
  timeoutMs: number,
): InstancePlan {
  const { uuid } = instance;
  const host = hostOf(view, instance);
  if (host === null) return noHostFailure(instance);
  if (!isHostResponsive(view, host)) return unreachableFailure(host);
  return instancePlan(uuid, host, [commands(command), settleStep(uuid, host, timeoutMs)]);
}
