import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest, ManifestChange } from "#shared/contract/manifest.ts";
import type { ScalingGroupSpec } from "#shared/contract/scaling-groups.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { DEPLOYED_KINDS, isInScope, type DeployedKind } from "#shared/model/user-roles.ts";
import { FIELD_LIMITS } from "#shared/registry/deployers/field-limits.ts";
import { imageNamesOf } from "#shared/registry/deployers/own-images.ts";
import { outOfScope, ownsGroup, type Deployer } from "#shared/registry/deployers/own-objects.ts";
import { assignedHostOf, instanceNamed } from "#shared/registry/queries/instances.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { groupOf } from "#shared/registry/queries/host-groups.ts";
import type { TaskSpec } from "#shared/contract/tasks.ts";

// A deployer applies its team's whole manifest. Other objects in it must be as they are; its own have the limits of
// shared/registry/deployers/, which the draft tries and the registry enforces.

type State = Readonly<RegistryState>;

FIELD_LIMITS satisfies Record<keyof InstanceSpec | keyof ScalingGroupSpec | keyof TaskSpec, unknown>;

/** Whether a path of a manifest lies in one of the deployer's workloads. */
export function isOwnPath(state: State, deployer: Deployer, [section, key]: DocumentPath): boolean {
  const name = String(key);
  if (section === "instances" || section === "tasks") return isInScope(deployer.scope, section, name);
  if (section !== "scaling_groups") return false;
  const [group] = clustersNamed(state, name);
  return group === undefined ? isInScope(deployer.scope, section, name) : ownsGroup(deployer, group);
}

/** Throws `forbidden` unless a change adds an image, or changes one of the deployer's workloads. */
export function requireOwnChange(
  state: State,
  deployer: Deployer,
  { action, kind, name, fields, path }: ManifestChange & { readonly path: DocumentPath },
): void {
  if (kind === "image" && action === "create") return;
  const object = `${kind} ${name}`.trimEnd();
  if (action !== "change")
    throw new AppError("forbidden", { needs: `${action} ${object}: only an administrator can do that` });
  if (!isOwnPath(state, deployer, path))
    throw foreignChange(
      deployer,
      object,
      fields.map(({ field }) => field),
    );
}

/** The refusal of a difference in another's object. It names no value, and no entry of a map such as `env`. */
export function foreignChange(deployer: Deployer, object: string, fields: readonly string[]): AppError {
  const differing = formatNameList([...new Set(fields.map((field) => field.replace(/\..*/s, "")))]);
  return AppError.of(outOfScope(deployer, `change the ${differing} of ${object}`));
}

/** Describes the workload at a path, such as `scaling group web`. */
export function workloadAt([section, name]: DocumentPath): string {
  return `${DEPLOYED_KINDS[section as DeployedKind]} ${name}`;
}

/** Throws `forbidden` if a manifest adds an image that none of the deployer's objects will run. */
export function requireOwnImages(before: State, after: State, deployer: Deployer): void {
  const used = imageNamesOf(after, deployer);
  const spare = after.images.values().find(({ id, name }) => !before.images.has(id) && !used.has(name));
  if (spare !== undefined)
    throw new AppError("forbidden", {
      needs: `add the image ${spare.name}: none of the deployer's objects runs it`,
    });
}

/** Returns a manifest as a deployer applies it. */
export function deployerManifest(state: State, manifest: Manifest): Manifest {
  if (manifest.instances === undefined) return manifest;
  const placed = Object.entries(manifest.instances).map(
    ([name, spec]) => [name, withPresentPlacement(state, name, spec)] as const,
  );
  return { ...manifest, instances: Object.fromEntries(placed) };
}

/** `host` and `group` do not move an existing instance, but would place its `before_release`. That stays near it. */
function withPresentPlacement(state: State, name: string, spec: InstanceSpec): InstanceSpec {
  const instance = instanceNamed(state, name);
  const member = state.members.get((instance && assignedHostOf(instance)) ?? "");
  const group = member && groupOf(state, member);
  const { host: namedHost, group: namedGroup, ...others } = spec;
  return {
    ...others,
    ...(namedHost !== undefined && member && { host: member.name }),
    ...(namedGroup !== undefined && group && { group: group.name }),
  };
}
