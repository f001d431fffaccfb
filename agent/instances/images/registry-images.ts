import { join } from "node:path";

import { ImageCache } from "#agent/instances/drivers/guest/image-cache.ts";
import { Loop } from "#agent/lib/clock/loop.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ImageArchive, LostImageFile } from "#agent/ports/images.ts";
import type { ImageSetting } from "#agent/ports/instances.ts";
import type { Log } from "#agent/ports/log.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import { IMAGE_MOUNT_POINT } from "#agent/ports/privileged.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { filesOf, type ImageDefinition, type ImageFile } from "#shared/model/images.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";
import { ImageDirectories } from "./image-directories.ts";
import { ImageFileLost, MeshImageFiles } from "./image-replication.ts";
import { ImageStore } from "./image-store.ts";

const RECONCILE_EVERY_MS = 600_000;
const RETRY_MS = { first: 2000, max: 30_000 };
/** An uploaded file is kept this long for the image that is about to name it, and a prepared image for its instance. */
const UNUSED_FILE_MS = 3_600_000;
const QUORUM_TIMEOUT_MS = 2500;

interface Deps {
  readonly registry: Pick<Registry, "state" | "watch" | "readBarrier">;
  readonly membership: { isAlive(peer: MemberId): boolean };
  readonly transport: FileTransport;
  readonly archive?: ImageArchive;
  readonly clock: Clock;
  readonly log: Log;
}

/** The registry's images on this host: fetches their files, keeps this host's share of them, and removes unused ones. */
export class RegistryImages implements AsyncDisposable {
  readonly files: MeshImageFiles;
  readonly #deps: Deps;
  readonly #store: ImageStore;
  readonly #downloads: ImageCache;
  readonly #directories: ImageDirectories;
  readonly #stack = new AsyncDisposableStack();
  #lost: readonly LostImageFile[] = [];
  #failedRuns = 0;

  constructor(deps: Deps, dataDir: string) {
    const directory = join(dataDir, "image-files");
    this.#deps = deps;
    this.#store = new ImageStore(deps, directory);
    this.files = this.#stack.use(new MeshImageFiles({ ...deps, store: this.#store }));
    this.#downloads = this.#stack.use(new ImageCache(deps, { directory, isUntrusted: true }));
    const fetch = (file: ImageFile, signal: AbortSignal) => this.fetch(file, signal);
    this.#directories = this.#stack.use(new ImageDirectories(fetch, join(directory, "unpacked")));
  }

  start(): void {
    const loop = this.#stack.use(
      new Loop(this.#deps, (signal) => this.#reconcile(signal), {
        onError: (err) => this.#deps.log.error({ err }, "failed to reconcile this host's images"),
      }),
    );
    this.#stack.use(this.#deps.registry.watch(["images", "members"], () => loop.wake()));
    loop.start();
  }

  /** The images in the form of a host's own. */
  get imageSettings(): readonly ImageSetting[] {
    return [...this.#deps.registry.state.images.values()].map(toImageSetting);
  }

  async lostFiles(): Promise<readonly LostImageFile[]> {
    const lost = [];
    for (const one of this.#lost) {
      // After a recovery, the first attempt may precede the store's settings and keys, and the second takes long.
      const isArriving = this.#deps.archive?.isReadingImageFile(one.checksum) ?? false;
      if (!isArriving && !(await this.files.exists(one.checksum))) lost.push(one);
    }
    return lost;
  }

  /** Returns the path of a file once this host has it. */
  fetch({ checksum, url }: Pick<ImageFile, "checksum" | "url">, signal: AbortSignal): Promise<string> {
    return url === undefined
      ? this.files.fetch(checksum, signal)
      : this.#downloads.find({ source: url, checksum }, signal);
  }

  /** Returns the directory to mount for an instance, if its image has files that it reads at run time. */
  async directoryFor(uuid: string, image: string, signal: AbortSignal): Promise<string | undefined> {
    const { definition } = this.#deps.registry.state.images.get(image) ?? {};
    const files = definition === undefined ? [] : mountedFilesOf(definition);
    return files.length === 0 ? undefined : this.#directories.provide(uuid, files, signal);
  }

  /** Fetches and unpacks the image of a program or a VM. `isInstalled` leaves out what is copied to a first disk. */
  async prepare(image: string, { isInstalled = false }, signal: AbortSignal): Promise<void> {
    const { definition } = this.#deps.registry.state.images.get(image) ?? {};
    if (definition === undefined) return;
    const mounted = mountedFilesOf(definition);
    if (mounted.length > 0) await this.#directories.prepare(mounted, this.#deps.clock.now(), signal);
    if (!isInstalled) for (const file of filesOf(definition)) await this.fetch(file, signal);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }

  async #reconcile(signal: AbortSignal): Promise<number> {
    const { log } = this.#deps;
    const failures = new Map<string, unknown>();
    const held = this.#referencedFiles().filter(
      (one) => one.url === undefined && this.files.isHolder(one.checksum),
    );
    for (const file of held)
      if (!signal.aborted)
        await this.fetch(file, signal).catch((error: unknown) => failures.set(file.checksum, error));
    this.#lost = [...failures].flatMap(([checksum, error]) =>
      error instanceof ImageFileLost ? { checksum, why: error.why } : [],
    );
    await this.#removeUnused().catch((err: unknown) =>
      log.debug({ err }, "unused image files were not removed"),
    );
    this.#failedRuns = failures.size === 0 ? 0 : this.#failedRuns + 1;
    if (failures.size === 0 || signal.aborted) return RECONCILE_EVERY_MS;
    const [first] = failures.values();
    log.warn({ reason: errorMessage(first), files: failures.size }, "failed to copy image files");
    return backoffMs(this.#failedRuns - 1, RETRY_MS.first, RETRY_MS.max);
  }

  async #removeUnused(): Promise<void> {
    const { registry, transport, clock } = this.#deps;
    const findUnused = async () => {
      const old = await this.#store.olderThan(clock.now() - UNUSED_FILE_MS);
      const used = new Set(this.#referencedFiles().map(({ checksum }) => checksum));
      const isLocal = (uuid: string): boolean => {
        const { host, former, migration } = registry.state.instances.get(uuid) ?? {};
        return [host, former, migration?.to].includes(transport.self);
      };
      const files = old.filter(({ checksum }) => !used.has(checksum));
      return { files, directories: await this.#directories.unused(isLocal, clock.now() - UNUSED_FILE_MS) };
    };
    if (Object.values(await findUnused()).every(({ length }) => length === 0)) return;
    // A stale registry may lack the image or the instance that needs a file.
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    const { files, directories } = await findUnused();
    for (const name of directories) await this.#directories.remove(name);
    for (const { path } of files) await this.#store.remove(path);
  }

  #referencedFiles(): readonly ImageFile[] {
    return [...this.#deps.registry.state.images.values()].flatMap(({ definition }) => filesOf(definition));
  }
}

/** A guest's `file` is copied to its first disk instead. */
function mountedFilesOf({ kind, file, kernel, initrd }: ImageDefinition): readonly ImageFile[] {
  if (kind === "process") return file === undefined ? [] : [file];
  return Object.entries({ kernel, initrd }).flatMap(([name, one]) =>
    kind === "vm" && one ? { ...one, name } : [],
  );
}

function toImageSetting({ id, definition }: ImageVersion): ImageSetting {
  const { kind, file, blobs, kernel, initrd, kernel_args: args = "" } = definition;
  const command = (definition.command ?? null) as ImageSetting["command"];
  const image =
    file === undefined
      ? null
      : { source: file.url ?? file.name, checksum: file.checksum, stored: file, ...(blobs && { blobs }) };
  const direct = kernel && {
    path: `${IMAGE_MOUNT_POINT}/kernel`,
    initrd: initrd === undefined ? null : `${IMAGE_MOUNT_POINT}/initrd`,
    args,
  };
  return { name: id, kind, command, user: null, boot: { image, kernel: direct ?? null } };
}
