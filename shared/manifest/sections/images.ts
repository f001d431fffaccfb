import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { FileSource, ImageSpec } from "#shared/contract/manifest-fields.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { hostsDefining } from "#shared/instances/image-offers.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { MASK, maskedArguments, maskedText } from "#shared/lib/mask-secrets.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { compact, diff, isSame, stepsOf, unmask, type Section } from "#shared/manifest/section.ts";
import {
  IMAGE_FILE_FIELDS,
  IMAGE_MOUNT_POINT,
  imageId,
  isArchive,
  isPulledFrom,
  type ImageDefinition,
  type ImageFile,
} from "#shared/model/images.ts";
import { describeReference } from "#shared/model/references.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { hasVolumeRecords } from "#shared/registry/level-6/readers.ts";
import { findReferences } from "#shared/instances/image-and-secret-references.ts";
import {
  allImageVersions,
  findImageVersion,
  isSameImage,
  nextImageVersion,
  versionsOfImage,
} from "#shared/registry/queries/images.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import { withStableRelease } from "#shared/registry/reducers/desired-state-updates.ts";

/** Hides the query of a URL, which may be a signature, and passwords in the arguments. */
export function maskedDefinition(definition: ImageDefinition): ImageDefinition {
  const files = IMAGE_FILE_FIELDS.flatMap((field) => {
    const file = definition[field];
    return file?.url === undefined
      ? []
      : [[field, { ...file, url: file.url.replace(/\?.*/s, `?${MASK}`) }] as const];
  });
  const { command, kernel_args } = definition;
  return {
    ...definition,
    ...Object.fromEntries(files),
    ...(command && { command: maskedArguments(command) }),
    ...(kernel_args && { kernel_args: maskedText(kernel_args) }),
  };
}

function parseFile(path: DocumentPath, source: FileSource): ImageFile {
  const { url, checksum, ...rest } = typeof source === "string" ? { path: source } : source;
  if (rest.path !== undefined)
    throw invalid(path, "only the muster command can read a path; upload the file and give its checksum");
  if (checksum === undefined)
    throw invalid(path, url === undefined ? "needs path or url" : "needs the checksum of the file");
  const hex = checksum.toLowerCase().replace(/^.*:/, "");
  if (url === undefined && hex.length > 64)
    throw invalid([...path, "checksum"], "must be a SHA-256 unless there is a URL");
  const name =
    rest.name ?? /\/([\w+-][\w.+-]{0,199})$/.exec(url?.replace(/[?#].*/s, "") ?? "")?.[1] ?? "file";
  return { name, checksum: hex, ...(url !== undefined && { url }) };
}

function parseDefinition(path: DocumentPath, spec: ImageSpec): ImageDefinition {
  const { kind = "process", kernel_args } = spec;
  const [file, kernel, initrd] = IMAGE_FILE_FIELDS.map(
    (field) => (spec[field] && parseFile([...path, field], spec[field])) || undefined,
  );
  const isProgram = kind === "process" && file !== undefined && !isArchive(file);
  const { command = isProgram ? [`${IMAGE_MOUNT_POINT}/${file.name}`] : undefined } = spec;
  if (kind === "process" && command === undefined) throw invalid(path, "needs a command");
  if (command?.[0] === "") throw invalid([...path, "command"], "must begin with a program");
  if (kind === "container" && file === undefined)
    throw invalid(path, "needs a file: an image, or an archive of the root file system");
  if (kind === "vm" && command !== undefined) throw invalid([...path, "command"], "a VM has no command");
  if (kind === "vm" && (file ?? kernel) === undefined) throw invalid(path, "needs a file or a kernel");
  if (kind !== "vm" && kernel !== undefined) throw invalid([...path, "kernel"], "only a VM has a kernel");
  if (kernel === undefined && (initrd ?? kernel_args) !== undefined)
    throw invalid(path, "initrd and kernel_args need a kernel");
  const { architecture, volumes } = spec;
  const blobs = spec.blobs?.map((blob, index) => parseFile([...path, "blobs", String(index)], blob));
  if (kind !== "container" && (blobs ?? architecture ?? volumes) !== undefined)
    throw invalid(path, "only a container image has blobs, architecture and volumes");
  if (blobs !== undefined && [file, ...blobs].some((one) => one?.url !== undefined))
    throw invalid(path, "an image with blobs takes no URLs");
  const layered = { blobs: blobs?.map(({ checksum }) => checksum), architecture, volumes };
  return { kind, ...compact({ command, file, kernel, initrd, kernel_args, ...layered }) };
}

/** Returns the command that adds an image. It names an existing version if that has the same definition. */
export function imageAddition(
  view: ClusterView,
  path: DocumentPath,
  text: string,
  spec: ImageSpec,
): CommandOf<"image.add"> {
  const [name = text, explicit] = text.split("+");
  const existing = findImageVersion(view.registry, text);
  const stored = existing?.definition;
  const given = unmask(path, parseDefinition(path, spec), stored, stored && maskedDefinition(stored));
  const isStored = stored !== undefined && isSameImage(stored, given);
  const definition = isStored && !hasVolumeRecords(view.registry) ? stored : given;
  const hosts = versionsOfImage(view.registry, name).length === 0 ? hostsDefining(view, name) : [];
  if (hosts.length > 0) {
    const names = formatNameList(hosts.map((one) => one.name));
    throw invalid(
      path,
      `the settings of ${names} define an image ${name}, which would win; choose another name`,
    );
  }
  const unchanged = isStored ? existing?.version : undefined;
  const version = Number(explicit ?? unchanged ?? nextImageVersion(view.registry, name, definition));
  const addition = { type: "image.add", name, version, definition } as const;
  return addition;
}

/** @param isPinned Whether the manifest lists the version by its number, which keeps it from expiring. */
export function planImage(
  draft: Draft,
  path: DocumentPath,
  addition: CommandOf<"image.add">,
  isPinned = false,
): void {
  const expires = !isPinned;
  const command = { ...addition, ...(expires && { expires }) };
  const name = imageId(command.name, command.version);
  const stored = draft.state.images.get(name)?.definition;
  if (stored && (draft.options.deployer ? isSameImage : isSame)(stored, command.definition)) return;
  const before = stored ?? findImageVersion(draft.state, command.name)?.definition ?? null;
  const fields = diff(before, command.definition, maskedDefinition).filter(({ field }) => field !== "blobs");
  draft.add({
    action: stored ? "change" : "create",
    kind: "image",
    name,
    fields,
    path,
    steps: stepsOf([command]),
  });
}

/** Returns the cluster as the job's deletions find it. They follow the rollouts, which a draft leaves unsettled. */
function afterRollouts({ view, state, awaitedGroups }: Draft): ClusterView {
  const groups = state.scalingGroups.values().map((group) => {
    const settles = isReconciled(group) && awaitedGroups.has(group.id);
    return [group.id, settles ? withStableRelease(state, group) : group] as const;
  });
  return { ...view, registry: { ...state, scalingGroups: new Map(groups) } };
}

/** `NAME` stands for an image's newest version, and `NAME+N` for one that never changes. */
export const imagesSection: Section = {
  key: "images",
  export({ view: { registry }, showsSecrets }) {
    const entries = allImageVersions(registry).map(({ id, name, version, definition }) => {
      const isOnly = version === 1 && versionsOfImage(registry, name).length === 1;
      const shown = showsSecrets ? definition : maskedDefinition(definition);
      const blobs = definition.blobs?.map((checksum) => ({ checksum }));
      return [isOnly ? name : id, compact({ ...shown, blobs }, { kind: "process" })];
    });
    return Object.fromEntries(entries) as Record<string, unknown>;
  },
  *apply(draft, { images = {} }) {
    const numberedFirst = Object.entries(images).toSorted(
      ([a], [b]) => Number(b.includes("+")) - Number(a.includes("+")),
    );
    for (const [text, spec] of numberedFirst) {
      const path = ["images", text];
      yield planImage(draft, path, imageAddition(draft.view, path, text, spec), text.includes("+"));
    }
  },
  *prune(draft, { images = {} }) {
    const pulled = Object.keys(draft.options.pulled ?? {});
    const references = findReferences(afterRollouts(draft)).images;
    for (const { id, name } of allImageVersions(draft.state)) {
      if (Object.hasOwn(images, id) || Object.hasOwn(images, name)) continue;
      if (pulled.some((reference) => isPulledFrom(name, reference))) continue;
      const holders = references.get(id) ?? [];
      // The removal of a version that a workload runs is refused instead, since the manifest is incomplete.
      if (holders.length > 0 && holders.every(({ kind }) => kind !== "workload")) {
        const names = formatNameList(holders.map(describeReference));
        draft.notes.push(`Image ${id} is kept for ${names}; \`muster images remove ${id}\` deletes it.`);
        continue;
      }
      const steps = stepsOf([{ type: "image.remove", ids: [id] }]);
      yield draft.add({
        action: "delete",
        kind: "image",
        name: id,
        fields: [],
        path: ["images"],
        steps,
      });
    }
  },
};
