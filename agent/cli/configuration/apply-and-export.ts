import { mkdir } from "node:fs/promises";
import { join } from "node:path";

import type { Command } from "commander";

import { callApi, CliError, ResponseError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { clusterHeading, confirm, DryRunExit, mayPrompt } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { waitForJobSuccess } from "#agent/cli/command/jobs.ts";
import { downloadImageFile, LocalImageFiles } from "#agent/cli/images/image-files.ts";
import { fetchStoredImages } from "#agent/cli/images/stored-images.ts";
import { printError, printLine } from "#agent/cli/output/terminal-output.ts";
import { parsePath } from "#shared/contract/check-document.ts";
import { needsConfirmation } from "#shared/contract/dry-run.ts";
import { IMAGE_FILE_FIELDS, IMAGE_REFERENCE } from "#shared/contract/images-and-secrets.ts";
import type { ImageSpec } from "#shared/contract/manifest-fields.ts";
import type { ManifestDiff, Manifest, ManifestChange } from "#shared/contract/manifest.ts";
import { forcedIf, nativeRequest, type NativeRequest } from "#shared/contract/native-request.ts";
import type { NativeEndpoint } from "#shared/contract/native-routes.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";

import { withFileContents } from "./local-files.ts";
import type { MergedManifest } from "./manifest-merge.ts";
import { describeHiddenChange } from "#shared/contract/release-words.ts";

/** Planning thousands of objects yields to the agent's other work. */
const PLAN_TIMEOUT_MS = 300_000;
const VALUE_CHARS_MAX = 100;
const SIGNS = { create: "+", change: "~", delete: "-" } as const;

interface ApplyOptions extends ConnectionOptions {
  readonly file: readonly string[];
  readonly prune?: true;
  readonly force?: true;
  readonly skipUnreachable?: true;
}

interface ExportOptions extends ConnectionOptions {
  readonly withSecrets?: true;
  readonly files?: string;
}

export function manifestCommands(program: Command): void {
  clientCommand(program, "apply", "change the cluster to match a file")
    .requiredOption(
      "-f, --file <file>",
      "manifest in YAML or JSON; - reads from stdin; repeat to merge files",
      (file: string, before: readonly string[] | undefined) => [...(before ?? []), file],
    )
    .option("--prune", "delete what the file's sections do not list")
    .option("--force", "accept the loss of data as a side effect of a change")
    .option("--skip-unreachable", "change settings even if some hosts cannot be reached to validate them")
    .action(apply);

  clientCommand(program, "export", "print the cluster as a file for `muster apply`")
    .option("--with-secrets", "do not mask values that look like passwords")
    .option("--files <dir>", "also download the images' files to this directory")
    .action(exportCluster);
}

async function apply(options: ApplyOptions): Promise<void> {
  // The YAML library is loaded only by the commands that need it.
  const { readManifests } = await import("./manifest-merge.ts");
  const source = await readManifests(options.file);
  await using files = new LocalImageFiles(".", async () => fetchStoredImages(await targetOf(options)));
  const pulled = await pullWorkloadImages(source, files);
  const body = {
    manifest: await withChecksums({ ...source, manifest: await withFileContents(source) }, files),
    ...(Object.keys(pulled).length > 0 && { pulled }),
    prune: options.prune,
    skip_unreachable: options.skipUnreachable,
  };
  const target = await targetOf(options);
  const send = <E extends NativeEndpoint>(request: NativeRequest<E>) =>
    sendRequest(target, request, { timeoutMs: PLAN_TIMEOUT_MS }).catch((error: unknown) => {
      const { field, rule } = (error instanceof ResponseError && error.refusal?.facts) || {};
      if (typeof field !== "string" || typeof rule !== "string") throw error;
      throw new CliError(source.locate({ path: parsePath(field), rule }));
    });

  const diff = await send(nativeRequest("POST /manifest/diff", { body }));
  const isPreview = options.dryRun === true && diff.changes.length > 0;
  // The message of a dry run lists the losses itself.
  const text = formatDiff(isPreview ? { ...diff, losses: [] } : diff);
  if (!options.json && text !== "") printLine(`${text}\n`);
  if (isPreview) throw new DryRunExit(diff);
  const needsForce = !options.force && diff.losses.some((loss) => loss.needs_force);
  if (diff.changes.length === 0) {
    const summary = await uploadLostFiles(target, files, diff.missing_files, options);
    return print(options, { ...diff, job: null }, () => summary);
  }
  // The cluster is named after the plan, where a long plan cannot scroll it out of sight.
  if (!options.json) process.stdout.write(clusterHeading(diff));
  const asks =
    diff.losses.some(needsConfirmation) && mayPrompt(options, { force: options.force, promptsInDoubt: true });
  if (asks) await confirm("");
  if (!options.force && diff.digest !== undefined) target.acceptedLosses = diff.digest;
  if (needsForce && !asks)
    throw new CliError("these changes would lose data; to accept that, repeat with --force");
  await files.upload(target, diff.missing_files);
  const applied = await send(
    forcedIf(asks || options.force === true, nativeRequest("POST /manifest/apply", { body })),
  );
  if (applied.job !== null) await waitForJobSuccess(target, applied.job);
  const { length } = applied.changes;
  print(options, applied, () => `applied ${length} ${length === 1 ? "change" : "changes"}`);
}

/** Uploads the files of unchanged images that no host has, and returns what was done. */
async function uploadLostFiles(
  target: Target,
  files: LocalImageFiles,
  missing: readonly string[],
  { dryRun }: ApplyOptions,
): Promise<string> {
  const local = missing.filter((checksum) => files.checksums.includes(checksum));
  for (const checksum of missing.filter((one) => !local.includes(one)))
    printError(
      escapeControls(
        `warning: no host has the image file ${checksum}; give its path, or run \`muster images upload FILE\``,
      ),
    );
  if (local.length === 0) return "nothing to change";
  const what = `${local.length} image ${local.length === 1 ? "file" : "files"} that no host`;
  if (dryRun === true) return `would upload ${what} has`;
  await files.upload(target, local);
  return `uploaded ${what} had`;
}

async function withChecksums(
  { manifest, locate, directoryOf }: MergedManifest,
  files: LocalImageFiles,
): Promise<Manifest> {
  const images = { ...manifest.images };
  for (const [name, image] of Object.entries(images))
    images[name] = await files.describeImage(
      image,
      (field, error) => new CliError(locate({ path: ["images", name, field], rule: errorMessage(error) })),
      (field) => directoryOf(["images", name, field]),
    );
  return manifest.images === undefined ? manifest : { ...manifest, images };
}

/** Pulls the images that instances and scaling groups name by their source. */
async function pullWorkloadImages({ manifest, locate, directoryOf }: MergedManifest, files: LocalImageFiles) {
  const pulled: Record<string, ImageSpec> = {};
  for (const section of ["instances", "scaling_groups", "tasks"] as const)
    for (const [name, { image = "" }] of Object.entries(manifest[section] ?? {})) {
      const path = [section, name, "image"];
      const onError = (_field: string, error: unknown) =>
        new CliError(locate({ path, rule: errorMessage(error) }));
      if (IMAGE_REFERENCE.test(image))
        pulled[image] ??= await files.describeImage({ file: image }, onError, () => directoryOf(path));
    }
  return pulled;
}

function formatDiff({ changes, losses, notes }: ManifestDiff): string {
  const paragraphs = [changes.flatMap(formatChange), losses.map(({ text }) => text), notes];
  return paragraphs.flatMap((lines) => lines.map(escapeControls).join("\n") || []).join("\n\n");
}

function formatChange({ action, kind, name, fields }: ManifestChange): readonly string[] {
  const show = (value: unknown): string => {
    if (value === null) return "(removed)";
    const text = typeof value === "string" && value !== "" ? value : JSON.stringify(value);
    return text.length > VALUE_CHARS_MAX ? `${text.slice(0, VALUE_CHARS_MAX)}…` : text;
  };
  const describe = ({ field, from, to }: (typeof fields)[number]): string =>
    `${field}: ${from === null ? "" : `${show(from)} -> `}${show(to)}`;
  return [
    `${SIGNS[action]} ${kind} ${name}`.trimEnd(),
    ...fields.map((one) => `    ${describeHiddenChange(one) ?? describe(one)}`),
  ];
}

async function exportCluster(options: ExportOptions): Promise<void> {
  const target = await targetOf(options);
  const { manifest, notes } = await callApi(target, "GET /manifest", {
    query: { with_origin: true, with_sharding: true, with_secrets: options.withSecrets },
  });
  const stored = Object.values((manifest as Manifest).images ?? {})
    .flatMap((image) => [...IMAGE_FILE_FIELDS.map((field) => image[field]), ...(image.blobs ?? [])])
    .flatMap((file) => (typeof file === "object" && file.url === undefined ? [file] : []));
  if (options.files !== undefined) await downloadFiles(target, stored, options.files);
  else if (stored.length > 0) notes.push("Image files are omitted; --files downloads them.");
  const { stringify } = await import("yaml");
  const text = options.json
    ? JSON.stringify(manifest, null, 2)
    : stringify(manifest, { lineWidth: 0, merge: true }).slice(0, -1);
  // A file must hold the values exactly. Only a terminal needs its control characters escaped.
  if (process.stdout.isTTY) printLine(text);
  else process.stdout.write(`${text}\n`);
  for (const note of notes) printError(`note: ${note}`);
}

/** Downloads image files, and adds their paths to their descriptions. */
async function downloadFiles(
  target: Target,
  files: readonly { checksum?: string; path?: string }[],
  directory: string,
): Promise<void> {
  await mkdir(directory, { recursive: true });
  for (const [checksum = "", same] of Map.groupBy(files, (file) => file.checksum)) {
    if (!/^[\da-f]{64}$/.test(checksum)) throw new CliError(`${target.url} returned an invalid checksum`);
    const path = join(directory, checksum);
    await downloadImageFile(target, checksum, path);
    for (const file of same) file.path = path;
  }
}
