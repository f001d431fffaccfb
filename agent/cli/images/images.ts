import { InvalidArgumentError, Option, type Command } from "commander";

import { callApi, CliError, sendRequest } from "#agent/cli/client/api-client.ts";
import { reviewLosses } from "#agent/cli/command/confirm-data-loss.ts";
import {
  clientCommand,
  defaultCommand,
  print,
  targetOf,
  type ConnectionOptions,
} from "#agent/cli/command/connection-options.ts";
import { formatTime, table } from "#agent/cli/output/format-table.ts";
import {
  IMAGE_FILE_FIELDS,
  IMAGE_REFERENCE,
  usersOf,
  type ImageList,
} from "#shared/contract/images-and-secrets.ts";
import { ImageSpec, type FileSource } from "#shared/contract/manifest-fields.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

import { ALLOW_IMAGES_HINT } from "./allow-images.ts";
import { LocalImageFiles } from "./image-files.ts";
import { fetchStoredImages } from "./stored-images.ts";

interface AddOptions extends ConnectionOptions, Partial<Record<(typeof IMAGE_FILE_FIELDS)[number], string>> {
  readonly kind?: ImageSpec["kind"];
  readonly checksum?: string;
  readonly kernelArgs?: string;
}

export function imageCommands(program: Command): void {
  const images = program
    .command("images")
    .description("manage the programs and operating systems that instances run");

  defaultCommand(images, "list", "list the images").action(async (options: ConnectionOptions) => {
    const found = await callApi(await targetOf(options), "GET /images");
    print(options, found, () => imagesTable(found));
  });

  clientCommand(images, "add", "add an image, or a new version of one")
    .argument("<name>")
    .argument("[command...]", "program and arguments, after --; a program's files are in /run/image")
    .addOption(
      new Option("--kind <kind>", "what the image holds (default: process)").choices(
        ImageSpec.properties.kind.enum,
      ),
    )
    .option(
      "--file <file or URL>",
      "a program or tar archive, a container image such as docker://nginx:1.27, or a VM's disk",
    )
    .option("--checksum <hex>", "SHA-256 or SHA-512 of the file at the URL")
    .option("--kernel <file>", "kernel that a VM boots directly")
    .option("--initrd <file>", "initial RAM disk for the kernel")
    .option("--kernel-args <text>", "arguments for the kernel")
    .action(async (name: string, command: readonly string[], options: AddOptions) => {
      const target = await targetOf(options);
      await using files = new LocalImageFiles(".", () => fetchStoredImages(target));
      const { kind, file, checksum, kernel, initrd, kernelArgs } = options;
      const image = await files.describeImage({
        ...(kind !== undefined && { kind }),
        ...(file !== undefined && { file: sourceOf(file, checksum) }),
        ...(kernel !== undefined && { kernel }),
        ...(initrd !== undefined && { initrd }),
      });
      await files.upload(target, files.checksums);
      const body = { name, ...image, ...(command.length > 0 && { command }), kernel_args: kernelArgs };
      const added = await callApi(target, "POST /images", { body });
      print(options, added, () => `image ${escapeControls(name)} is at version ${added.version}`);
    });

  clientCommand(images, "upload", "upload the file of an existing image again, after the hosts have lost it")
    .argument("<file>", "the same file or source that the image was added with")
    .action(async (file: string, options: ConnectionOptions) => {
      const target = await targetOf(options);
      await using files = new LocalImageFiles(".", () => fetchStoredImages(target));
      const { file: described } = await files.describeImage({ file });
      const checksum = typeof described === "object" ? described.checksum : undefined;
      const ids = (await callApi(target, "GET /images")).images
        .filter((one) => IMAGE_FILE_FIELDS.some((field) => one[field]?.checksum === checksum))
        .map(({ id }) => id);
      if (ids.length === 0)
        throw new CliError(`no image has a file with the contents of ${file}; use \`muster images add\``);
      await files.upload(target, files.checksums);
      print(options, { images: ids }, () => escapeControls(`uploaded the file of ${formatNameList(ids)}`));
    });

  clientCommand(images, "remove", "remove an image that nothing runs")
    .argument("<image>", "NAME for all versions, or NAME+VERSION")
    .option("--unused", "remove only the older versions that nothing needs, not even a rollback")
    .action(async (image: string, options: ConnectionOptions & { readonly unused?: true }) => {
      const request = nativeRequest("DELETE /images/:image", { image, query: { unused: options.unused } });
      const target = await targetOf(options);
      const { images: all } = await callApi(target, "GET /images");
      const isNeeded = all.some(({ id, name, needed_by }) => [id, name].includes(image) && needed_by?.length);
      await reviewLosses(target, options, {
        ...request,
        ...(isNeeded && !options.unused && { warns: true }),
      });
      const result = await sendRequest(target, request);
      print(options, result, () => `removed ${escapeControls(result.removed.join(", ")) || "nothing"}`);
    });
}

/** Parses the value of `--image`. */
export function imageName(text: string): string {
  if (!IMAGE_REFERENCE.test(text)) return text;
  throw new InvalidArgumentError(
    "Add it with `muster images add NAME --file SOURCE`, or name it in a manifest.",
  );
}

function sourceOf(given: string, checksum: string | undefined): FileSource {
  if (checksum === undefined) return given;
  return /^https?:\/\//.test(given) ? { url: given, checksum } : { path: given, checksum };
}

function imagesTable({ images, host_images: own, refusing_hosts: refusing }: ImageList): string {
  if (images.length + own.length === 0) return "no images; add one with `muster images add NAME --file FILE`";
  const rows = [
    ...images.map((one) => [
      one.id,
      one.kind,
      one.file?.name ?? "-",
      formatTime(one.created_at_ms),
      formatNameList(usersOf(one)) || "-",
    ]),
    ...own.map(({ name, kind, hosts }) => [name, kind, `settings of ${formatNameList(hosts)}`, "-", ""]),
  ];
  const note = `Images from the registry do not run on ${escapeControls(formatNameList(refusing))}; ${ALLOW_IMAGES_HINT}.`;
  return `${table(["IMAGE", "KIND", "SOURCE", "ADDED", "USED BY"], rows)}${images.length > 0 && refusing.length > 0 ? `\n\n${note}` : ""}`;
}
