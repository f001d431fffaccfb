import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { mkdtemp, open, rename, rm, stat } from "node:fs/promises";
import { basename, join, resolve } from "node:path";

import { callApi, CliError, sendRequest, type Target } from "#agent/cli/client/api-client.ts";
import { unreadable } from "#agent/cli/command/read-text-file.ts";
import { withProgress } from "#agent/cli/output/progress-line.ts";
import {
  filesOf,
  IMAGE_CHUNK_BYTES,
  IMAGE_FILE_FIELDS,
  type Image,
} from "#shared/contract/images-and-secrets.ts";
import type { FileSource, ImageSpec } from "#shared/contract/manifest-fields.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";

import { volumesOfArchive } from "./archive-volumes.ts";
import { pinImage, pullArchive, pullLayers, referenceOf } from "./pull-image.ts";
import type { StoredImages } from "./stored-images.ts";

/** The hosts sync a whole file after its last chunk. */
const CHUNK_TIMEOUT_MS = 150_000;

const NONE_STORED: StoredImages = { images: [], has: () => Promise.resolve(false) };

/** Turns the local files that images name into checksums, and uploads them on request. */
export class LocalImageFiles implements AsyncDisposable {
  readonly #directory: string;
  readonly #paths = new Map<string, string>();
  readonly #fetchStored: () => Promise<StoredImages>;
  #stored: StoredImages | null = null;
  /** Holds the images that were pulled. */
  #scratch: string | null = null;

  /**
   * @param directory What relative paths start from.
   * @param fetchStored Called at the first pull. Without it, every pull is complete, and gives one archive.
   */
  constructor(directory: string, fetchStored = (): Promise<StoredImages> => Promise.resolve(NONE_STORED)) {
    this.#directory = directory;
    this.#fetchStored = fetchStored;
  }

  get checksums(): readonly string[] {
    return [...this.#paths.keys()];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#scratch !== null) await rm(this.#scratch, { recursive: true, force: true });
  }

  /** Describes an image's files for the API. A pulled image is a container's. */
  async describeImage(
    image: ImageSpec,
    onError = (_field: string, error: unknown) => error,
    directoryOf = (_field: string) => this.#directory,
  ): Promise<ImageSpec> {
    const described = { ...image };
    const at = <T>(field: string, pending: Promise<T>): Promise<T> =>
      pending.catch((error: unknown) => {
        throw onError(field, error);
      });
    for (const field of IMAGE_FILE_FIELDS) {
      const source = image[field];
      if (source === undefined) continue;
      const directory = directoryOf(field);
      const reference = field === "file" && typeof source === "string" && referenceOf(source, directory);
      if (reference)
        Object.assign(described, await at(field, this.#pull(reference)), { kind: image.kind ?? "container" });
      else described[field] = await at(field, this.describe(source, directory));
    }
    if (image.blobs === undefined) return this.#withVolumes(described);
    const blobs = [];
    for (const blob of image.blobs) blobs.push(await at("blobs", this.describe(blob, directoryOf("blobs"))));
    return { ...described, blobs };
  }

  /** Adds the `VOLUME`s of a container's local archive, unless the description has them. */
  async #withVolumes(image: ImageSpec): Promise<ImageSpec> {
    const path = typeof image.file === "object" ? this.#paths.get(image.file.checksum ?? "") : undefined;
    if (image.kind !== "container" || path === undefined || (image.volumes ?? image.blobs)) return image;
    const volumes = await volumesOfArchive(path);
    return volumes.length === 0 ? image : { ...image, volumes: [...volumes] };
  }

  /** An image is identified by its digest, so one that the cluster has is described as it is stored. */
  async #pull(reference: string): Promise<ImageSpec> {
    // An image may be larger than /tmp, which is often in memory.
    this.#scratch ??= await mkdtemp(join(process.env["TMPDIR"] ?? "/var/tmp", "muster-pull-"));
    const directory = await mkdtemp(join(this.#scratch, "image-"));
    const { images, architecture, has } = (this.#stored ??= await this.#fetchStored());
    const withDigest = (digest: string) => images.findLast(({ file }) => file?.name.includes(`@${digest}`));
    const isComplete = async (image: Image): Promise<boolean> =>
      (await Promise.all(filesOf(image).map((one) => has(one.checksum)))).every(Boolean);
    // A reference by digest needs no request to its container registry.
    const [, stated] = /^docker:\/\/.*@(sha256:[\da-f]{64})$/.exec(reference) ?? [];
    const stored = stated && withDigest(stated);
    if (stored && (await isComplete(stored))) return pulledSpecOf(stored);
    const pinned = await pinImage(reference, directory, architecture);
    const known = withDigest(pinned.digest);
    if (known !== undefined && (await isComplete(known))) return pulledSpecOf(known);
    // A version that is stored as one archive gets that file back.
    if (known !== undefined && known.blobs === undefined)
      return { file: await this.describe({ path: await pullArchive(pinned, directory) }) };
    const { manifest, paths, ...layered } = await pullLayers(pinned, directory, has, known?.file?.checksum);
    for (const [checksum, path] of paths) this.#paths.set(checksum, path);
    return pulledSpecOf({ file: { name: known?.file?.name ?? pinned.name, checksum: manifest }, ...layered });
  }

  /** Returns a file's description for the API. Rejects with `CliError`. */
  async describe(source: FileSource, directory = this.#directory): Promise<FileSource> {
    const given =
      typeof source !== "string" ? source : /^https?:\/\//.test(source) ? { url: source } : { path: source };
    if (given.path === undefined) return given;
    if ("url" in given) throw new CliError("specify either path or url");
    const path = resolve(directory, given.path);
    const checksum = await checksumOf(path);
    if ("checksum" in given && !given.checksum.toLowerCase().endsWith(checksum))
      throw new CliError(`${path} has another checksum: ${checksum}`);
    this.#paths.set(checksum, path);
    return { name: "name" in given ? given.name : basename(path), checksum };
  }

  /** Uploads those of the files that are local. */
  async upload(target: Target, checksums: readonly string[]): Promise<void> {
    for (const [checksum, path] of this.#paths)
      if (checksums.includes(checksum))
        await withProgress((report) => upload(target, path, checksum, report));
  }
}

function pulledSpecOf(
  image: Partial<Readonly<Record<"blobs" | "volumes", readonly string[]>>> &
    Pick<Image, "file" | "architecture">,
): ImageSpec {
  const { file, blobs, architecture, volumes = [] } = image;
  return {
    ...(file && { file }),
    ...(blobs && { blobs: blobs.map((checksum) => ({ checksum })) }),
    ...(architecture && { architecture }),
    ...(volumes.length > 0 && { volumes: [...volumes] }),
  };
}

async function checksumOf(path: string): Promise<string> {
  try {
    const found = await stat(path);
    if (found.isDirectory())
      throw new CliError(`${path} is a directory; pack it with \`tar -czf NAME.tar.gz -C ${path} .\``);
    if (!found.isFile()) throw new CliError(`${path} is not a regular file; save its content to one first`);
    if (found.size === 0) throw new CliError(`${path} is empty`);
    const hash = createHash("sha256");
    for await (const chunk of createReadStream(path) as AsyncIterable<Buffer>) hash.update(chunk);
    return hash.digest("hex");
  } catch (error) {
    throw error instanceof CliError ? error : unreadable(path, error);
  }
}

async function upload(
  target: Target,
  path: string,
  checksum: string,
  report: (status: string) => void,
): Promise<void> {
  const { size } = await stat(path);
  let offset = 0;
  for await (const bytes of createReadStream(path, {
    highWaterMark: IMAGE_CHUNK_BYTES,
  }) as AsyncIterable<Buffer>) {
    report(`uploading ${basename(path)}: ${Math.floor((100 * offset) / size)} %`);
    const body = { size, offset, data: bytes.toString("base64") };
    const request = nativeRequest("PUT /image-files/:checksum", { checksum, body });
    const stored = await sendRequest(target, request, { timeoutMs: CHUNK_TIMEOUT_MS });
    if (stored.complete) return;
    offset += bytes.length;
  }
  throw new CliError(`${path} changed during the upload`);
}

export async function downloadImageFile(target: Target, checksum: string, path: string): Promise<void> {
  const hash = createHash("sha256");
  await using file = await open(`${path}.partial`, "w", 0o600);
  for (let offset = 0; ;) {
    const { data } = await callApi(target, "GET /image-files/:checksum", { checksum, query: { offset } });
    const bytes = Buffer.from(data, "base64");
    if (bytes.length === 0) break;
    await file.writeFile(bytes);
    hash.update(bytes);
    offset += bytes.length;
  }
  if (hash.digest("hex") !== checksum) throw new CliError(`the cluster's copy of ${path} is damaged`);
  await file.sync();
  await rename(`${path}.partial`, path);
}
