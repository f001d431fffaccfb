import type { ImageSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import {
  deployerImageName,
  IMAGE_REFERENCE,
  imageId,
  isPulledFrom,
  pulledImageName,
} from "#shared/model/images.ts";
import { ownImageFilter, whyNoNewVersion } from "#shared/registry/deployers/own-images.ts";
import type { Deployer } from "#shared/registry/deployers/own-objects.ts";
import { fieldsOfProfile } from "#shared/registry/deployers/workload-fields.ts";
import { versionsOfImage } from "#shared/registry/queries/images.ts";
import { instanceNamed } from "#shared/registry/queries/instances.ts";
import { clustersNamed } from "#shared/registry/queries/scaling-groups.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import { foreignChange, isOwnPath, workloadAt } from "./deployer-manifest.ts";
import { invalid, type Draft } from "./draft.ts";
import { isSame } from "./section.ts";
import { imageAddition, planImage } from "./sections/images.ts";
import { taskNamed } from "#shared/registry/queries/tasks.ts";

/** A workload's image, as its manifest names it and as the CLI has pulled it. */
interface Pull {
  readonly path: readonly [section: string, workload: string, field: "image"];
  readonly reference: string;
  readonly spec: ImageSpec;
  /** The version that the workload has now. */
  readonly present: ImageVersion | undefined;
}

/** Plans the images that a manifest's workloads name by their source. Returns a manifest that names their versions. */
export function addPulledImages(draft: Draft, manifest: Manifest): Manifest {
  const { pulled = {}, deployer } = draft.options;
  const pin = <T extends { readonly image?: string }>(section: string, workloads: Record<string, T>) =>
    Object.entries(workloads).map(([name, workload]): [string, T] => {
      const { image: reference = "" } = workload;
      if (!IMAGE_REFERENCE.test(reference)) return [name, workload];
      const path = [section, name, "image"] as const;
      const spec = Object.hasOwn(pulled, reference) ? pulled[reference] : undefined;
      if (spec === undefined)
        throw invalid(
          path,
          "only `muster apply` can pull an image; add it with `muster images add`, and name it",
        );
      const pull = { path, reference, spec, present: presentVersion(draft, section, name) };
      const isForeign = deployer && !isOwnPath(draft.state, deployer, path);
      return [
        name,
        { ...workload, image: isForeign ? keptVersion(draft, deployer, pull) : versionFor(draft, pull) },
      ];
    });
  const { instances, scaling_groups: groups, tasks } = manifest;
  return {
    ...manifest,
    ...(instances && { instances: Object.fromEntries(pin("instances", instances)) }),
    ...(groups && { scaling_groups: Object.fromEntries(pin("scaling_groups", groups)) }),
    ...(tasks && { tasks: Object.fromEntries(pin("tasks", tasks)) }),
  };
}

function presentVersion({ state }: Draft, section: string, name: string): ImageVersion | undefined {
  if (section === "instances") return state.images.get(instanceNamed(state, name)?.system ?? "");
  if (section === "tasks") return state.images.get(taskNamed(state, name)?.template.image ?? "");
  const [group] = clustersNamed(state, name);
  return state.images.get(fieldsOfProfile(state.profiles.get(group?.profile ?? "")?.spec ?? {}).image ?? "");
}

/** Any version with the same content serves, since two workloads may run two tags of one repository. */
function versionFor(draft: Draft, { path, reference, spec, present }: Pull): string {
  const {
    state,
    options: { deployer },
  } = draft;
  const usual = pulledImageName(reference);
  const name =
    deployer && whyNoNewVersion(state, deployer, usual) !== null
      ? deployerImageName(usual, deployer.uid)
      : usual;
  const command = imageAddition(draft.view, path, name, spec);
  const isUsable = deployer ? ownImageFilter(state, deployer) : () => true;
  const same = [
    ...[...new Set([usual, name])].flatMap((one) => versionsOfImage(state, one)).filter(isUsable),
    ...(present && present.name !== usual && isPulledFrom(present.name, reference) ? [present] : []),
  ].findLast((one) => isSame(one.definition, command.definition));
  if (same !== undefined) return same.id;
  planImage(draft, path, command);
  return imageId(name, command.version);
}

/** A tag may have moved although the manifest is unchanged, so a workload that is not the deployer's keeps its version. */
function keptVersion(draft: Draft, deployer: Deployer, { path, reference, spec, present }: Pull): string {
  const [, name] = path;
  const [tag, digest] = (typeof spec.file === "object" ? (spec.file.name ?? "") : "").split("@");
  const [presentTag, presentDigest] = (present?.definition.file?.name ?? "").split("@");
  const hasMoved = digest !== presentDigest && tag === presentTag && !reference.includes("@");
  if (
    present === undefined ||
    !isPulledFrom(present.name, reference) ||
    (digest !== presentDigest && !hasMoved)
  )
    throw foreignChange(deployer, workloadAt(path), ["image"]);
  if (hasMoved)
    draft.notes.push(`${reference} has a newer image, which only an administrator can give to ${name}.`);
  return present.id;
}
