import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { pinImage, resolveImage } from "#shared/instances/image-offers.ts";
import { prepareImageSteps } from "#shared/instances/image-preparation.ts";
import { planOnLeader } from "#shared/instances/leader-placement-steps.ts";
import { withAddresses } from "#shared/instances/nics.ts";
import {
  beforeReinstall,
  changeInstance,
  deleteInstance,
  reinstallInstance,
  restartInstance,
  startInstance,
  stopInstance,
} from "#shared/instances/operation-plans.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { requireAddressTargets } from "#shared/manifest/address-targets.ts";
import { beforeReleaseSteps } from "#shared/manifest/before-release.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import {
  changesTemplate,
  creationOrder,
  defineInstance,
  describeInstance,
  instanceDefaults,
  type DefinedInstance,
  type InstanceDescription,
} from "#shared/manifest/instance-spec.ts";
import {
  compact,
  diff,
  isSame,
  requireUnchanged,
  sortedMap,
  stepsOf,
  tagCommands,
  type Section,
} from "#shared/manifest/section.ts";
import { withRemovedFields } from "#shared/manifest/omitted-fields.ts";
import { requireReferences, shortImageName } from "#shared/manifest/workload-references.ts";
import { fieldsWith, maskedSpec } from "#shared/model/instance-fields.ts";
import { INSTANCE_KINDS } from "#shared/model/instance-reports.ts";
import { instanceNamed, instancesByName, isStandalone } from "#shared/registry/queries/instances.ts";
import { OPTION_NAMES, type Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { lockOf } from "#shared/instances/job-steps.ts";
import { keepsDataInVolumes } from "#shared/registry/queries/instance-volumes.ts";
import { newlyBackedVolumesOf, unbackedVolumesOf } from "#shared/instances/unbacked-volumes.ts";
import {
  addUnbackedLoss,
  COPY_FIRST,
  noteImageVolumes,
  omittedVolumesOf,
} from "#shared/manifest/image-volumes.ts";
import { hasVolumeRecords } from "#shared/registry/level-6/readers.ts";
import { shownValues } from "#shared/model/workload-values.ts";

const standaloneInstances = (state: Readonly<RegistryState>): readonly Instance[] =>
  instancesByName(state).filter((one) => isStandalone(one) && !one.deleting);

export function planInstance(draft: Draft, name: string, spec: InstanceSpec): void {
  const { view, options } = draft;
  const path = ["instances", name];
  const existing = instanceNamed(draft.state, name);
  if (existing !== undefined && !isStandalone(existing))
    throw invalid(path, "a scaling group has an instance of this name");
  if (existing !== undefined && !draft.before.registry.instances.has(existing.uuid))
    throw invalid(path, `differs from ${existing.name} only in letter case`);
  const { image } = spec;
  if (image !== undefined && image !== existing?.system && resolveImage(view, image) === null)
    throw invalid([...path, "image"], `the image ${image} does not exist; see \`muster images\``);
  const context = { view, path, newUuid: options.newUuid, prunes: options.prunes, cipher: options.cipher };
  const unbacked = existing === undefined ? [] : postponedVolumesOf(draft, existing, spec);
  const desired = defineInstance({ ...context, unbacked }, name, spec, existing);
  const [before, after] = [
    existing ? describeInstance(view, existing) : null,
    describeInstance(view, desired),
  ];
  const volumeChange = { path, listed: spec.volumes, before, after };
  const omitted = {
    disks: after.disks.length > (spec.disks ?? []).length,
    volumes: omittedVolumesOf(draft, volumeChange).length > 0,
  };
  for (const [field, isOmitted] of Object.entries(omitted))
    if (isOmitted)
      draft.notes.push(`Instance ${name} keeps the ${field} that are not listed; --prune deletes them.`);
  const defaults = instanceDefaults(view, after, desired.kind);
  // The disks decide the template, whether or not a spec has ever named it.
  const stated = { ...spec, disk_template: after.disk_template };
  const fields =
    before === null
      ? diff(null, compact(after, defaults), () => maskedSpec(after))
      : withRemovedFields(diff(before, after, maskedSpec), stated, defaults);
  if (fields.length === 0) return;
  requireReferences(view, path, desired, draft.newDatabases);
  const isFilled = existing !== undefined && !needsReinstall(existing, desired);
  noteImageVolumes(draft, volumeChange, isFilled ? " Its files there are copied in when it starts." : "");
  requireAddressTargets(view, path, desired, draft);
  const known = before === null ? [] : [before];
  const workload = { ...after, ...pickFields(spec, ["host", "group"]) };
  const owner = { kind: "instance", id: desired.uuid, name } as const;
  draft.addBeforeRelease(path, name, beforeReleaseSteps(context, owner, workload, known));
  if (desired.health !== undefined && desired.wanted === "up") draft.awaitedInstances.push(desired);
  const change = { kind: "instance", name, fields, path };
  if (existing === undefined) {
    draft.add({
      ...change,
      action: "create",
      steps: planOnLeader(creationOrder(context, desired, spec)).steps,
    });
    return;
  }
  if (existing.kind !== desired.kind)
    throw invalid([...path, "image"], `must be of the kind ${existing.kind}, like the instance`);
  const from = { ...describeInstance(view, existing), disk_format: existing.diskFormat ?? "raw" };
  if (newTemplateOf(existing, desired) !== undefined) from.disk_template = desired.diskTemplate;
  const to = { ...after, disk_format: desired.diskFormat ?? "raw" };
  for (const field of fieldsWith("change", "immutable"))
    requireUnchanged([...path, field], from[field], to[field]);
  const locks = [lockOf(existing.uuid)];
  const steps = changeSteps(draft, existing, desired);
  const needsForce = needsReinstall(existing, desired) && !keepsDataInVolumes(existing);
  if (needsReinstall(existing, desired))
    addUnbackedLoss(draft, volumeChange, [existing], howToKeepFiles(draft, existing));
  draft.add({ ...change, action: "change", steps, locks, needsForce });
}

function howToKeepFiles({ state }: Draft, { name, system: image, unfilled }: Instance): string {
  if (!hasVolumeRecords(state)) return COPY_FIRST;
  return unfilled === undefined
    ? `To keep them, first apply it with its present image, ${image}: that start copies them into a volume.`
    : `Their copy into its new volume has not ended. To keep them, wait for that. If the copy was interrupted, start or restart ${name}.`;
}

/**
 * Returns the `VOLUME`s of an existing container that stay without a volume for now. Only a start with the present image
 * copies their files into one, and a deployer cannot add one.
 */
function postponedVolumesOf({ state, view, options }: Draft, existing: Instance, spec: InstanceSpec) {
  const { image = existing.system, state: desired = existing.wanted } = spec;
  const isSameImage = image === existing.system || pinImage(view, image).system === existing.system;
  const canFill = desired === "up" && !options.deployer && hasVolumeRecords(state);
  return isSameImage && !canFill ? unbackedVolumesOf(state, existing) : [];
}

const newTemplateOf = (before: Instance, { disks, diskTemplate }: DefinedInstance) =>
  changesTemplate(before, disks) && (diskTemplate === "file" || diskTemplate === "diskless")
    ? diskTemplate
    : undefined;

/** A guest runs from its first disk, so only a reinstall gives it another image. */
const needsReinstall = (before: Instance, { system: image }: DefinedInstance): boolean =>
  INSTANCE_KINDS[before.kind].isGuest && before.system !== image;

/** Changes an instance, and restarts it if it would not see the change otherwise. */
function changeSteps({ view }: Draft, before: Instance, desired: DefinedInstance): readonly StepSpec[] {
  const { isVm } = INSTANCE_KINDS[before.kind];
  const [from, to] = [describeInstance(view, before), describeInstance(view, desired)];
  const differs = (field: keyof InstanceDescription): boolean => !isSame(from[field], to[field]);
  const nics = withAddresses(view.registry, desired.nics);
  if (typeof nics === "string") throw invalid(["instances", desired.name, "nics"], nics);
  const { system: image, memory, vcpus, spindles, disks, params, autoBalance, wanted: state } = desired;
  const reinstalls = needsReinstall(before, desired);
  const options = pickFields(to, OPTION_NAMES.filter(differs));
  const template = newTemplateOf(before, desired);
  const isFilled = !reinstalls && hasVolumeRecords(view.registry);
  const unfilled = isFilled ? newlyBackedVolumesOf(view.registry, before, desired) : [];
  const changes = {
    ...(unfilled.length > 0 && { unfilled: [...new Set([...(before.unfilled?.paths ?? []), ...unfilled])] }),
    ...(template && { disk_template: template }),
    ...(!reinstalls && { system: image }),
    ...(differs("nics") && { nics }),
    ...(!isSame(before.mounts, desired.mounts) && { mounts: desired.mounts ?? {} }),
    ...options,
    ...pickFields(to, (["health", "https"] as const).filter(differs)),
    ...(differs("backup_interval_h") && { backup_interval_h: desired.backupIntervalH ?? null }),
    memory,
    vcpus,
    spindles,
    disks,
    params,
    auto_balance: autoBalance,
  };
  const losesDisk = before.disks.some(({ uuid }) => !disks.some((disk) => disk.uuid === uuid));
  const mustStop = reinstalls || template !== undefined || (!isVm && losesDisk);
  const stops = before.wanted === "up" && (state !== "up" || mustStop);
  const isUp = before.wanted === "up" && !stops;
  const needsRestart = fieldsWith("change", "restarts", isVm ? "restarts-vm" : "restarts-unless-vm").some(
    differs,
  );
  // The change that raises the stop timeout must not itself kill the instance early.
  const stopped = { ...before, stop_timeout_s: desired.stop_timeout_s ?? before.stop_timeout_s ?? null };
  const preparation = [
    (stops || (before.wanted === "offline" && state !== "offline")) && stopInstance(view, stopped),
    changeInstance(view, before, changes),
  ];
  const plans = [
    (reinstalls || (isUp && differs("image"))) && { steps: prepareImageSteps(view, before, image) },
    ...preparation.map((plan) => (plan && reinstalls ? beforeReinstall(plan) : plan)),
    reinstalls && reinstallInstance(view, { ...before, ...options }, { system: image, params }),
    stops && state === "up" && { steps: [startAfterFailure(before)] },
    isUp && needsRestart && restartInstance(view, stopped),
    !isUp && state === "up" && startInstance(view, before),
    before.wanted !== "offline" && state === "offline" && stopInstance(view, stopped, { offline: true }),
  ];
  const tags = tagCommands({ of: "instance", id: before.uuid }, before.tags, desired.tags);
  return [...stepsOf(tags), ...plans.flatMap((plan) => (plan === false ? [] : plan.steps))];
}

/** Keeps a failed change from leaving an instance stopped, which a corrected manifest would take for a choice. */
function startAfterFailure({ uuid }: Instance): StepSpec {
  return { do: "commands", commands: [{ type: "instance.start", uuid }], only: "rollback" };
}

export const instancesSection: Section = {
  key: "instances",
  export: ({ view, showsSecrets, cipher }) =>
    sortedMap(
      standaloneInstances(view.registry).map((instance) => {
        const described = {
          ...describeInstance(view, instance),
          image: shortImageName(view, instance.system),
        };
        return [
          instance.name,
          compact(
            showsSecrets ? shownValues(described, cipher) : maskedSpec(described),
            instanceDefaults(view, described, instance.kind),
          ),
        ];
      }),
    ),
  *prune(draft, { instances = {} }) {
    const listed = new Set(Object.keys(instances).map((name) => name.toLowerCase()));
    for (const instance of standaloneInstances(draft.state)) {
      const { name } = instance;
      if (listed.has(name.toLowerCase())) continue;
      const { steps, locks } = deleteInstance(draft.view, instance, { evenIfUsed: true, retains: true });
      yield draft.add({
        action: "delete",
        kind: "instance",
        name,
        fields: [],
        path: ["instances"],
        steps,
        locks,
      });
    }
  },
};
