import type { ImageVersion } from "#shared/registry/records/image.ts";
import { versionsOfImage } from "#shared/registry/queries/images.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { ownsGroup, ownsInstance, type Deployer } from "./own-objects.ts";
import { fieldsOfProfile, deployedReleases } from "./workload-fields.ts";
import { isInScope } from "#shared/model/user-roles.ts";

type State = Readonly<RegistryState>;

const nameOf = (image = ""): string => image.replace(/\+.*/, "");

/** Returns the names of the images that a deployer's objects run. */
export function imageNamesOf(state: State, deployer: Deployer): ReadonlySet<string> {
  return new Set(deployedReleases(state, deployer).map(({ image }) => nameOf(image)));
}

/** Returns which image versions a deployer may see and run. A workload can read its whole image. */
export function ownImageFilter(state: State, deployer: Deployer): (version: ImageVersion) => boolean {
  const names = imageNamesOf(state, deployer);
  return (version) => version.deployer === deployer.uid || names.has(version.name);
}

/** Returns why a deployer may not add a version of an image, or null. A name alone means its newest version. */
export function whyNoNewVersion(state: State, deployer: Deployer, name: string): string | null {
  if (isUsedByOthers(state, deployer, name)) return "a workload that is not the deployer's uses that image";
  return versionsOfImage(state, name).every(ownImageFilter(state, deployer))
    ? null
    : "none of the deployer's objects runs that image";
}

function isUsedByOthers(state: State, deployer: Deployer, name: string): boolean {
  const imageOf = (profile: string) => fieldsOfProfile(state.profiles.get(profile)?.spec ?? {}).image;
  const ownProfiles = new Set<string>();
  for (const group of state.scalingGroups.values())
    if (ownsGroup(deployer, group)) ownProfiles.add(group.profile);
    else if (nameOf(imageOf(group.profile)) === name) return true;
  return (
    state.tasks
      .values()
      .some((one) => nameOf(one.template.image) === name && !isInScope(deployer.scope, "tasks", one.name)) ||
    state.profiles.keys().some((id) => imageOf(id) === name && !ownProfiles.has(id)) ||
    state.instances
      .values()
      .some((one) => nameOf(one.system) === name && !one.deleting && !ownsInstance(state, deployer, one))
  );
}
