import type { ImageSpec } from "#shared/contract/manifest-fields.ts";
import type { Manifest } from "#shared/contract/manifest.ts";
import { IMAGE_REFERENCE, imageId, pulledImageName } from "#shared/model/images.ts";
import { versionsOfImage } from "#shared/registry/queries/images.ts";
import { invalid, type Draft } from "./draft.ts";
import { isSame } from "./section.ts";
import { imageAddition, planImage } from "./sections/images.ts";

/** Plans the images that a manifest's workloads name by their source. Returns a manifest that names their versions. */
export function addPulledImages(draft: Draft, manifest: Manifest): Manifest {
  const { pulled = {} } = draft.options;
  const pin = <T extends { readonly image?: string }>(section: string, workloads: Record<string, T>) =>
    Object.entries(workloads).map(([name, workload]): [string, T] => {
      const { image = "" } = workload;
      if (!IMAGE_REFERENCE.test(image)) return [name, workload];
      const path = [section, name, "image"];
      const spec = Object.hasOwn(pulled, image) ? pulled[image] : undefined;
      if (spec === undefined)
        throw invalid(
          path,
          "only `muster apply` can pull an image; add it with `muster images add`, and name it",
        );
      return [name, { ...workload, image: versionFor(draft, path, pulledImageName(image), spec) }];
    });
  const { instances, scaling_groups: groups } = manifest;
  return {
    ...manifest,
    ...(instances && { instances: Object.fromEntries(pin("instances", instances)) }),
    ...(groups && { scaling_groups: Object.fromEntries(pin("scaling_groups", groups)) }),
  };
}

/** Any version with the same content serves, since two workloads may run two tags of one repository. */
function versionFor(draft: Draft, path: readonly string[], name: string, spec: ImageSpec): string {
  const command = imageAddition(draft.view, path, name, spec);
  const same = versionsOfImage(draft.state, name).findLast((one) =>
    isSame(one.definition, command.definition),
  );
  if (same !== undefined) return same.id;
  planImage(draft, path, command);
  return imageId(name, command.version);
}
