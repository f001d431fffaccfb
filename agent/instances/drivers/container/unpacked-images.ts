import { createHash, randomBytes } from "node:crypto";
/* oxlint-disable no-restricted-imports -- containers see these directories read-only */
import {
  chmod,
  copyFile,
  mkdir,
  readdir,
  readFile,
  rename,
  rm,
  stat,
  utimes,
  writeFile,
} from "node:fs/promises";
/* oxlint-enable no-restricted-imports */
import { dirname, join } from "node:path";

import PQueue from "p-queue";
import { Value } from "typebox/value";

import { runTool } from "#agent/lib/run-tool.ts";
import type { Runner } from "#agent/instances/drivers/driver-interface.ts";
import { withinDiskReserve } from "#agent/instances/drivers/guest/expand-in-sandbox.ts";
import type { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { syncDirectory, writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import type { Image } from "#agent/ports/instances.ts";
import type { Container } from "#agent/ports/privileged.ts";
import { UNPACKED_FILE, UNPACKED_TREE } from "#agent/privileged/container-config.ts";
import { ImageProcess, imageProcessOf } from "#shared/instances/oci-config.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { ociArchitectureOf } from "#shared/model/architectures.ts";
import { createDisk, EMPTY_DISK_BYTES } from "./ext4-disks.ts";
import { clearToolContainer, runToolContainer, toolDisk, type ToolRun } from "./tool-container.ts";
import { COPY_COMMAND, describeFailure, READ_CONFIG_COMMAND, UNPACK_COMMAND } from "./unpack-commands.ts";
import { isRecord, tryParseJson } from "#shared/lib/json.ts";

const GIB = 2 ** 30;
const BLOCK_BYTES = 512;
/** The size of the sparse file system that an image is unpacked into. Without umoci, each layer takes a whole tree. */
const unpackedBytesMax = (packedBytes: number): number => 8 * GIB + 64 * packedBytes;
const TOOL_TIMEOUT_MS = 7_200_000;
const SHUTDOWN_TIMEOUT_MS = 3000;
const CONCURRENT_TOOLS = 2;
/** An image that no container uses is kept this long, for a rollback or the next container. */
const UNUSED_MS = 3_600_000;
const KEY = /^[\da-f]{32}$/;
const PROCESS_FILE = "process.json";
const CONFIG_FILE = "config.json";
const TOOL_PREFIX = "unpack-";

export interface UnpackedImage {
  /** Identifies the image's content. */
  readonly key: string;
  /** Holds the image's read-only file system. */
  readonly directory: string;
  readonly bytes: number;
  /** How to run the image, or null if it does not say. */
  readonly process: ImageProcess | null;
}

interface Deps {
  /** Runs only tool containers, which are not instances. */
  readonly runner: Runner;
  readonly images: Pick<ImageCache, "find">;
}

interface Options {
  readonly directory: string;
  readonly runtime: Container["runtime"] | Error;
}

/** Unpacks each container image once on this host, into an ext4 file that all its containers share. */
export class UnpackedImages implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #options: Options;
  readonly #builds = new Map<string, Promise<void>>();
  readonly #configs = new Map<string, Promise<string>>();
  readonly #queue = new PQueue({ concurrency: CONCURRENT_TOOLS });
  /** The directories of the tool containers that are running. */
  readonly #tools = new Set<string>();
  readonly #shutdown = new AbortController();

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Returns an image, which is first fetched and unpacked if necessary. Aborting ends only this caller's wait. */
  async provide(image: Image, signal: AbortSignal): Promise<UnpackedImage> {
    const key = await this.#keyOf(image, signal);
    for (;;) {
      const found = await this.find(key);
      if (found !== null) return found;
      const pending =
        this.#builds.get(key) ?? this.#build(key, image).finally(() => this.#builds.delete(key));
      this.#builds.set(key, pending);
      await raceAbort(pending, signal);
    }
  }

  /** Returns an image if it is unpacked, and marks it as recently used. */
  async find(key: string): Promise<UnpackedImage | null> {
    const directory = join(this.#options.directory, key);
    if (!KEY.test(key) || !(await touch(directory))) return null;
    const process: unknown = JSON.parse(await readFile(join(directory, PROCESS_FILE), "utf8"));
    const bytes = (await stat(join(directory, UNPACKED_FILE))).blocks * BLOCK_BYTES;
    return { key, directory, bytes, process: process === null ? null : Value.Parse(ImageProcess, process) };
  }

  /** Returns how an image runs as another user than its own. Rejects if it does not define that user. */
  async processAs(user: string, image: Image, signal: AbortSignal): Promise<ImageProcess> {
    const disk = join((await this.provide(image, signal)).directory, UNPACKED_FILE);
    return readProcess(disk, await readFromDisk(disk, "config", signal), { user, signal });
  }

  /** Returns the text of an image's configuration, which is empty for a mere root file system. */
  async configOf(image: Image, signal: AbortSignal): Promise<string> {
    const key = await this.#keyOf(image, signal);
    const pending =
      this.#configs.get(key) ?? this.#readConfig(key, image).finally(() => this.#configs.delete(key));
    this.#configs.set(key, pending);
    return raceAbort(pending, signal);
  }

  /** Formats a disk file, and fills it with the image's files. */
  async copyTo(image: UnpackedImage, disk: string, signal: AbortSignal): Promise<void> {
    const { size } = await stat(disk);
    await this.#withTool(signal, async (directory, run) => {
      const disks = [toolDisk(directory, "root"), toolDisk(directory, "copy")] as const;
      await createDisk(disks[0], EMPTY_DISK_BYTES);
      await createDisk(disks[1], size);
      const failure = await run({ disks, command: COPY_COMMAND, imageDirectory: image.directory });
      if (failure !== null)
        throw new Error(`the image ${describeFailure(failure, "needs a larger first disk")}`);
      await runTool(["cp", "--sparse=always", disks[1], disk], { signal });
      await WorkloadPath.entry(disk).syncFiles();
    });
  }

  /** Removes the images that have been unused for a while, and what a killed agent left of a tool container. */
  async prune(used: ReadonlySet<string>, nowMs: number): Promise<void> {
    const { directory: parent } = this.#options;
    for (const name of await readdir(parent).catch(() => [])) {
      const path = join(parent, name);
      if (name.startsWith(TOOL_PREFIX) && !this.#tools.has(path)) await this.#removeTool(path);
      else if (used.has(name)) await touch(path);
      else if (KEY.test(name) && (await stat(path)).mtimeMs < nowMs - UNUSED_MS) {
        // Renamed first, so that a crash leaves no half-removed directory under a valid name.
        await rename(path, join(parent, `${TOOL_PREFIX}${name}`));
        await rm(join(parent, `${TOOL_PREFIX}${name}`), { recursive: true, force: true });
      }
    }
  }

  /** Stops the tool containers and removes their files. What takes too long is left to the next agent run's `prune`. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#shutdown.abort(new Error("the agent is shutting down"));
    await raceAbort(this.#queue.onIdle(), AbortSignal.timeout(SHUTDOWN_TIMEOUT_MS)).catch(() => undefined);
  }

  /** A file without a checksum may be replaced, which gives new containers the new image. */
  async #keyOf(image: Image, signal: AbortSignal): Promise<string> {
    if (image.checksum !== null) return image.checksum.slice(0, 32);
    const { dev, ino, size, ctimeMs } = await stat(await this.#deps.images.find(image, signal));
    return createHash("sha256").update(`${dev} ${ino} ${size} ${ctimeMs}`).digest("hex").slice(0, 32);
  }

  async #build(key: string, image: Image): Promise<void> {
    const { signal } = this.#shutdown;
    const files = await this.#fetch(image, signal);
    await this.#withTool(signal, async (directory, run) => {
      const [input, output] = [join(directory, "input"), join(directory, "output")];
      const disk = toolDisk(directory, "root");
      const bytesMax = unpackedBytesMax(await stageInput(input, files));
      await createDisk(disk, bytesMax, { hasJournal: false });
      const failure = await run({ disks: [disk], command: UNPACK_COMMAND, imageDirectory: input });
      const whenFull = `expands to more than ${Math.floor(bytesMax / GIB)} GiB`;
      if (failure !== null) throw new Error(`the image ${describeFailure(failure, whenFull)}`);
      const config = await readFromDisk(disk, "config", signal);
      const process = config === "" ? null : await readProcess(disk, config, { signal });
      await mkdir(output, { mode: 0o700 });
      await writeFile(join(output, PROCESS_FILE), JSON.stringify(process), { mode: 0o600 });
      await rename(disk, join(output, UNPACKED_FILE));
      await new WorkloadPath(output).syncFiles();
      await syncDirectory(output);
      await rename(output, join(this.#options.directory, key));
      await syncDirectory(this.#options.directory);
    });
  }

  async #readConfig(key: string, image: Image): Promise<string> {
    const { signal } = this.#shutdown;
    const cache = join(this.#options.directory, key, CONFIG_FILE);
    let config = await readFile(cache, "utf8").catch(() => null);
    if (config !== null) return config;
    const files = await this.#fetch(image, signal);
    if (image.blobs !== undefined) return configAmong(files, image.checksum);
    await this.#withTool(signal, async (directory, run) => {
      const [input, disk] = [join(directory, "input"), toolDisk(directory, "root")];
      await createDisk(disk, unpackedBytesMax(await stageInput(input, files)), { hasJournal: false });
      const failure = await run({ disks: [disk], command: READ_CONFIG_COMMAND, imageDirectory: input });
      if (failure !== null) throw new Error(`the image ${describeFailure(failure, "is too large")}`);
      config = await readFromDisk(disk, "config", signal);
    });
    // The unpacked image may have been pruned.
    await writeFileAtomic(cache, config ?? "", 0o600).catch(() => undefined);
    return config ?? "";
  }

  /** Returns the image's files on this host, by their paths in the input of `UNPACK_COMMAND`. */
  async #fetch(image: Image, signal: AbortSignal): Promise<Input> {
    const { images } = this.#deps;
    const path = await images.find(image, signal);
    if (image.blobs === undefined) return new Map([["archive", { path }]]);
    const mediaType = "application/vnd.oci.image.manifest.v1+json";
    const annotations = { "org.opencontainers.image.ref.name": "image" };
    const manifest = {
      mediaType,
      digest: `sha256:${image.checksum}`,
      size: (await stat(path)).size,
      annotations,
    };
    const files = new Map<string, InputFile>([
      ["oci-layout", { json: { imageLayoutVersion: "1.0.0" } }],
      ["index.json", { json: { schemaVersion: 2, manifests: [manifest] } }],
      [`blobs/sha256/${image.checksum}`, { path }],
    ]);
    for (const checksum of image.blobs) {
      const blob = { source: checksum, checksum, stored: { checksum } };
      files.set(`blobs/sha256/${checksum}`, { path: await images.find(blob, signal) });
    }
    return files;
  }

  #withTool(signal: AbortSignal, work: (directory: string, run: RunTool) => Promise<void>): Promise<void> {
    const { runner } = this.#deps;
    const { runtime, directory: parent } = this.#options;
    if (runtime instanceof Error) throw runtime;
    const directory = join(parent, `${TOOL_PREFIX}${randomBytes(8).toString("hex")}`);
    return this.#queue.add(async () => {
      const limited = AbortSignal.any([signal, this.#shutdown.signal, AbortSignal.timeout(TOOL_TIMEOUT_MS)]);
      limited.throwIfAborted();
      this.#tools.add(directory);
      try {
        await makeDirectory(directory, 0o700);
        await work(directory, (run) =>
          withinDiskReserve(directory, limited, (guarded) =>
            runToolContainer(runner, { runtime, directory, ...run }, guarded),
          ),
        );
      } finally {
        this.#tools.delete(directory);
        await rm(directory, { recursive: true, force: true });
      }
    });
  }

  async #removeTool(directory: string): Promise<void> {
    await clearToolContainer(this.#deps.runner, directory);
    await rm(directory, { recursive: true, force: true });
  }
}

type RunTool = (run: Omit<ToolRun, "runtime" | "directory">) => Promise<string | null>;
type InputFile = { readonly path: string } | { readonly json: object };
type Input = ReadonlyMap<string, InputFile>;

/** Copies files to where a tool container's users can read them. Returns their size. */
async function stageInput(directory: string, files: Input): Promise<number> {
  let bytes = 0;
  for (const [name, file] of files) {
    const target = join(directory, name);
    await mkdir(dirname(target), { recursive: true });
    await ("path" in file ? copyFile(file.path, target) : writeFile(target, JSON.stringify(file.json)));
    await chmod(target, 0o644);
    for (let parent = dirname(target); parent.startsWith(directory); parent = dirname(parent))
      await chmod(parent, 0o755);
    bytes += (await stat(target)).size;
  }
  return bytes;
}

/** Reads the configuration that the manifest with this checksum names. */
async function configAmong(files: Input, manifest: string | null): Promise<string> {
  const read = (checksum: unknown): Promise<string> | string => {
    const file = files.get(`blobs/${String(checksum).replace(":", "/")}`);
    return file !== undefined && "path" in file ? WorkloadPath.entry(file.path).readText() : "";
  };
  const parsed = tryParseJson(await read(`sha256:${manifest}`));
  return read(isRecord(parsed) && isRecord(parsed["config"]) && parsed["config"]["digest"]);
}

async function readFromDisk(disk: string, name: string, signal: AbortSignal): Promise<string> {
  return (await runTool(["/sbin/debugfs", "-c", "-R", `cat /${name}`, disk], { signal })).stdout;
}

async function readProcess(
  disk: string,
  config: string,
  { user, signal }: { readonly user?: string; readonly signal: AbortSignal },
): Promise<ImageProcess> {
  // Only an image with a configuration has copies of these files beside its tree.
  const directory = config === "" ? `${UNPACKED_TREE}/etc/` : "";
  const read = (name: string): Promise<string> => readFromDisk(disk, `${directory}${name}`, signal);
  try {
    const files = { config, passwd: await read("passwd"), group: await read("group") };
    return imageProcessOf(files, ociArchitectureOf(process.arch), user);
  } catch (error) {
    const subject = user === undefined ? "the image" : "with its `user`, the image";
    throw new Error(`${subject} ${errorMessage(error)}`, { cause: error });
  }
}

/** Returns false if the path does not exist. */
function touch(path: string): Promise<boolean> {
  return utimes(path, new Date(), new Date()).then(
    () => true,
    () => false,
  );
}
