import { type AllocationRequest } from "#shared/instances/host-evaluation.ts";
import type { NodeTemplate } from "#shared/registry/records/instance-template.ts";
import { volumeDisks } from "#shared/registry/queries/instance-volumes.ts";
import { mountsIn } from "#shared/model/volume-mounts.ts";

/** Describes the `i`th new instance of a template for placement. */
export function allocationRequestOf(
  { disk_template, disks, volumes = {}, spindles = disks.length, ...own }: NodeTemplate,
  i: number,
): AllocationRequest {
  const name = `node ${i + 1}`;
  return {
    ...own,
    uuid: name,
    name,
    spindles,
    disks: [
      ...disks.map((size, at) => ({ uuid: `${name} ${at}`, name: null, size })),
      ...volumeDisks(volumes, (mount) => `${name} ${mount}`),
    ],
    ...mountsIn(volumes),
    nics: [],
    wanted: "up",
    diskTemplate: disk_template,
  };
}
