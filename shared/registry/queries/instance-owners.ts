import type { RunOwner } from "#shared/model/one-off-instances.ts";
import { fieldsOf } from "#shared/registry/level-6/instance-metadata.ts";
import type { Instance } from "#shared/registry/records/instance.ts";

type Owned = Pick<Instance, "owner">;

/** Returns the ID of the node that an instance was created for. That node may have another instance now, or be gone. */
export function nodeIdOf(instance: Owned): string | undefined {
  const { owner } = fieldsOf(instance);
  return owner?.kind === "node" ? owner.id : undefined;
}

/** Returns what a one-off instance runs for, or undefined for any other instance. */
export function runOwnerOf(instance: Owned): RunOwner | undefined {
  const { owner } = fieldsOf(instance);
  return owner?.kind === "run" ? owner.of : undefined;
}

export const awaitsCommand = (instance: Owned): boolean => runOwnerOf(instance)?.kind === "group";

export const hasOneOffStarted = (instance: Instance): boolean => fieldsOf(instance).oneOffStarted === true;
