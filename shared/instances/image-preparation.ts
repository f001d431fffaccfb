import { Type } from "typebox";

import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { withoutVolumes } from "#shared/registry/queries/instance-volumes.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import type { ClusterView } from "./cluster-view.ts";
import { DISK_TASK_TIMEOUT_MS, hostOf, hostTaskStep, isHostResponsive } from "./job-steps.ts";

// A host fetches and unpacks an image while the instance that needs it still runs. The instance is then down only
// briefly, or not at all if the image is unusable.

export const PREPARE_IMAGE_TASK = "instances.prepare-image";
export const ImageTaskParams = Type.Object({
  image: Type.String(),
  /** Set if the instance brings its installed disks, so that it needs only the files that it reads at run time. */
  isInstalled: Type.Optional(Type.Literal(true)),
});

/** Whether a host has any work to do to prepare this image. */
export function isPreparable(
  { images }: Pick<RegistryState, "images">,
  { kind, system: image }: Pick<Instance, "kind" | "system">,
): boolean {
  return kind === "container" || images.get(image)?.definition.file !== undefined;
}

/** Has an instance's own host prepare its next image. */
export function prepareImageSteps(view: ClusterView, instance: Instance, image: string): readonly StepSpec[] {
  const host = hostOf(view, instance);
  if (!isPreparable(view.registry, { ...instance, system: image })) return [];
  return host === null || !isHostResponsive(view, host)
    ? []
    : [hostTaskStep(PREPARE_IMAGE_TASK, host, { image }, DISK_TASK_TIMEOUT_MS)];
}

/** Has the target of a move prepare an instance's image. */
export function prepareMoveSteps(
  { registry }: ClusterView,
  instance: Instance,
  to: Member,
): readonly StepSpec[] {
  const { kind, system: image, disks, user } = instance;
  // A container's root disk holds all that it needs, except to look up another user.
  const isSelfContained = kind === "container" && withoutVolumes(disks).length > 0 && !user;
  const bootsFromDisk = kind === "vm" && registry.images.get(image)?.definition.kernel === undefined;
  if (isSelfContained || bootsFromDisk || !isPreparable(registry, instance)) return [];
  const params = { image, ...(kind === "vm" && { isInstalled: true }) };
  return [hostTaskStep(PREPARE_IMAGE_TASK, to, params, DISK_TASK_TIMEOUT_MS)];
}

/** Divides a move's steps, so that a scaling group can keep the instance in service until its target is prepared. */
export function splitPreparation(steps: readonly StepSpec[]) {
  const end = steps.findIndex((step) => step.do === "hosts" && step.work === PREPARE_IMAGE_TASK) + 1;
  return { preparation: steps.slice(0, end), move: steps.slice(end) };
}
