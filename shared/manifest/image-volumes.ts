import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { imageVolumesOf, unbackedVolumesOf, uncoveredPaths } from "#shared/instances/unbacked-volumes.ts";
import { formatNameList, shellQuote } from "#shared/lib/human-readable-format.ts";
import { isWithin } from "#shared/model/container-mounts.ts";
import { sideEffectLoss } from "#shared/model/data-loss-warning.ts";
import { isSet } from "#shared/model/instance-fields.ts";
import { ownVolumesIn, SCRATCH } from "#shared/model/volume-mounts.ts";
import { hasVolumeRecords } from "#shared/registry/level-6/readers.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isOwnPath, workloadAt } from "./deployer-manifest.ts";
import type { Draft } from "./draft.ts";
import { parseVolumes } from "./volume-spec.ts";

// An image's `VOLUME` gets a volume of its own, unless the workload's description says what is there.

type Workload = Readonly<Pick<InstanceSpec, "image" | "disks" | "files" | "volumes">>;

/** Returns the paths at which a workload's image needs volumes. A root disk keeps their files already. */
export function neededVolumesOf(
  registry: Pick<RegistryState, "images">,
  { image = "", disks, files }: Workload,
): readonly string[] {
  return isSet(disks) ? [] : imageVolumesOf(registry, image, files);
}

interface WorkloadChange {
  readonly path: DocumentPath;
  /** What the manifest lists. */
  readonly listed: Workload["volumes"];
  readonly before: Workload | null;
  readonly after: Workload;
}

export const COPY_FIRST = "To keep them, copy them out first, with `muster instances exec`.";

/** Says how to keep the files of a group's instances, whose successors start with new root file systems. */
export function importFirst({ state }: Draft, group: string, instances: readonly Instance[]): string {
  const [source] = instances.flatMap((one) =>
    unbackedVolumesOf(state, one).map((path) => ({ ...one, path })),
  );
  if (source === undefined || !hasVolumeRecords(state)) return COPY_FIRST;
  const { name, path } = source;
  const volume = `${group}-data`;
  const copy = `muster volumes create ${volume} && muster instances exec ${name} -- tar -C ${shellQuote(path)} -cf - . | muster volumes import ${volume} -`;
  return `To keep them, stop the writes there, and copy them into a named volume: \`${copy}\`. Then apply with \`volumes: { ${path}: ${volume} }\` and --force.`;
}

const scratchHint = (paths: readonly string[]): string =>
  `\`volumes: { ${paths.map((path) => `${path}: ${SCRATCH}`).join(", ")} }\``;

/** Returns the volumes that a workload keeps only because it had them. */
export function omittedVolumesOf(
  { state }: Draft,
  { listed = {}, after }: WorkloadChange,
): readonly string[] {
  const needed = uncoveredPaths(neededVolumesOf(state, after), listed);
  return Object.keys(after.volumes ?? {}).filter((path) => !(path in listed) && !needed.includes(path));
}

/**
 * Says which of an image's `VOLUME`s get a volume unasked, with the `effect` of that, and which have none. Throws
 * `forbidden` if a deployer's workload would get one.
 */
export function noteImageVolumes(draft: Draft, change: WorkloadChange, effect = ""): void {
  const { state, options, notes } = draft;
  const { path, listed = {}, before, after } = change;
  const [workload, { volumes = {} }] = [workloadAt(path), after];
  const former = ownVolumesIn(parseVolumes(before?.volumes));
  const added = Object.keys(volumes).filter((one) => !(one in listed) && !(one in former));
  if (added.length > 0) {
    const gift = `${added.length === 1 ? "a volume" : "volumes"} at ${formatNameList(added)}, where its image keeps data`;
    const optOut = `If those files need not last, add ${scratchHint(added)}`;
    if (options.deployer && before !== null && isOwnPath(state, options.deployer, path))
      throw new AppError("forbidden", {
        needs: `give ${workload} ${gift}: only an administrator can do that. ${optOut}`,
      });
    notes.push(`The ${workload} gets ${gift}.${effect} ${optOut}.`);
  }
  for (const one of uncoveredPaths(neededVolumesOf(state, after), { ...listed, ...volumes }))
    notes.push(
      `The ${workload} has no volume at ${one}, where its image keeps data. A failover, a drain or a new image erases those files.`,
    );
}

/**
 * Makes a change need force if it erases what these instances have written at a `VOLUME` without a volume. `remedy` is
 * a sentence on how to keep the files.
 */
export function addUnbackedLoss(
  { state, losses }: Draft,
  { path, listed = {} }: Pick<WorkloadChange, "path" | "listed">,
  instances: readonly Instance[],
  remedy: string,
): void {
  const scratch = Object.keys(listed).filter((one) => listed[one] === SCRATCH);
  const lost = [...new Set(instances.flatMap((one) => unbackedVolumesOf(state, one)))].filter(
    (one) => !scratch.some((other) => isWithin(one, other)),
  );
  if (lost.length === 0) return;
  const text = `The ${workloadAt(path)} loses its files in ${formatNameList(lost)}, where its image keeps data without a volume. ${remedy}`;
  losses.set(text, sideEffectLoss(text));
}
