import { createHash, randomInt } from "node:crypto";
// oxlint-disable-next-line no-restricted-imports -- reads a file in a private directory
import { stat } from "node:fs/promises";

import { chunksOf, joinChunks } from "#agent/lib/files/read-chunks.ts";
import { HostDelay, isHostDelay } from "#agent/lib/host-delay.ts";
import { raceAbort } from "#agent/lib/timeouts.ts";
import type { FileChunk, ImageArchive, ImageFiles } from "#agent/ports/images.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { IMAGE_CHUNK_BYTES } from "#shared/model/images.ts";
import type { ImageStore } from "./image-store.ts";
import { ImageTransfer, type Upload } from "./image-transfer.ts";

/** How many hosts keep each file, whether or not they run its image. */
const HOLDERS = 3;
/** An upload is acknowledged once this many hosts have the file on disk. */
const ACKNOWLEDGED_COPIES = 2;
/** Includes the fsync of a whole file after its last chunk. */
const WRITE_TIMEOUT_MS = 120_000;
/** Reading at this offset returns only a file's size. */
const PAST_THE_END = Number.MAX_SAFE_INTEGER;
const WHOLE_FILE_TIMEOUT_MS = 6 * 3_600_000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly membership: { isAlive(peer: MemberId): boolean };
  readonly transport: FileTransport;
  readonly store: ImageStore;
  readonly archive?: ImageArchive;
}

/** No host has a file, and none that might is merely down. */
export class ImageFileLost extends Error {
  override readonly name = "ImageFileLost";
  /** Why the backup store did not help; empty if it does not have the file. */
  readonly why: string;

  constructor(checksum: string, why: string) {
    super(`no host has the image file ${checksum.slice(0, 12)}; ${why || "run `muster images upload FILE`"}`);
    this.why = why;
  }
}

/** Moves image files between hosts. Rendezvous hashing picks a file's holders, so no record lists them. */
export class MeshImageFiles implements ImageFiles, Disposable {
  readonly #deps: Deps;
  readonly #transfer: ImageTransfer;
  readonly #fetches = new Map<string, Promise<void>>();
  readonly #shutdown = new AbortController();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#transfer = new ImageTransfer(deps);
  }

  isHolder(checksum: string): boolean {
    return this.#rankedHosts(checksum).slice(0, HOLDERS).includes(this.#deps.transport.self);
  }

  write(checksum: string, { size, offset, data }: FileChunk): Promise<boolean> {
    const chunks = [Buffer.from(data, "base64")];
    const { signal } = this.#shutdown;
    return this.#writeToHolders({
      checksum,
      size,
      offset,
      source: () => chunks,
      timeoutMs: WRITE_TIMEOUT_MS,
      signal,
    });
  }

  async writeFile(checksum: string, path: string, signal: AbortSignal): Promise<void> {
    const { size } = await stat(path);
    const source = (ended: AbortSignal) => chunksOf(path, ended);
    if (
      !(await this.#writeToHolders({
        checksum,
        size,
        offset: 0,
        source,
        timeoutMs: WHOLE_FILE_TIMEOUT_MS,
        signal,
      }))
    )
      throw new AppError("change_refused", {
        what: "store the file",
        reason: "it is shorter than announced",
      });
  }

  async #writeToHolders(upload: Upload): Promise<boolean> {
    const { registry } = this.#deps;
    const holders = this.#rankedHosts(upload.checksum).slice(0, HOLDERS);
    const results = await Promise.allSettled(holders.map((peer) => this.#transfer.write(peer, upload)));
    const needed = Math.min(ACKNOWLEDGED_COPIES, registry.state.members.size);
    const stored = results.flatMap((one) => (one.status === "fulfilled" ? [one.value] : []));
    if (stored.length >= needed) return stored.filter(Boolean).length >= needed;
    const failures = results.flatMap((one, index) => {
      const name = registry.state.members.get(holders[index] ?? "")?.name;
      return one.status === "rejected" ? [`${name}: ${errorMessage(one.reason)}`] : [];
    });
    const reason = failures.join("; ") || "too few hosts are up";
    throw new AppError("change_refused", { what: `store the file on ${needed} hosts`, reason });
  }

  async read(checksum: string, offset: number): Promise<FileChunk> {
    const range = { checksum, offset, length: IMAGE_CHUNK_BYTES };
    for (const peer of this.#sources(checksum)) {
      try {
        const { size, content } = await this.#transfer.open(peer, range, this.#shutdown.signal);
        return { size, offset, data: (await joinChunks(content, range.length)).toString("base64") };
      } catch {
        // The next host may have the file.
      }
    }
    throw new AppError("not_found", { what: `the image file ${checksum}` });
  }

  async *readFile(checksum: string, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    let offset = 0;
    for (const peer of this.#sources(checksum)) {
      try {
        const file = await this.#transfer.open(peer, { checksum, offset }, signal);
        for await (const bytes of file.content) {
          offset += bytes.length;
          yield bytes;
        }
        if (offset === file.size) return;
      } catch {
        // The next host continues at the same offset.
        signal.throwIfAborted();
      }
    }
    throw new AppError("not_found", { what: `the image file ${checksum}` });
  }

  exists(checksum: string): Promise<boolean> {
    return this.read(checksum, PAST_THE_END).then(
      () => true,
      () => false,
    );
  }

  /** Copies a file to this host if it lacks it, and returns its path. Aborting ends only this caller's wait. */
  async fetch(checksum: string, signal: AbortSignal): Promise<string> {
    const { store } = this.#deps;
    if (!(await store.has(checksum))) {
      const pending =
        this.#fetches.get(checksum) ?? this.#copy(checksum).finally(() => this.#fetches.delete(checksum));
      this.#fetches.set(checksum, pending);
      await raceAbort(pending, signal);
    }
    return store.pathOf(checksum);
  }

  [Symbol.dispose](): void {
    this.#shutdown.abort(new Error("the agent is shutting down"));
  }

  async #copy(checksum: string): Promise<void> {
    const { registry, membership, transport } = this.#deps;
    const areAllUp = registry.state.members
      .values()
      .every(
        ({ peer, failedAt }) => failedAt !== null || peer === transport.self || membership.isAlive(peer),
      );
    let cause: unknown = areAllUp ? null : new HostDelay("no host that is up has it");
    for (const peer of this.#sources(checksum)) {
      try {
        const { size, content } = await this.#transfer.open(
          peer,
          { checksum, offset: 0 },
          this.#shutdown.signal,
        );
        if (await this.#deps.store.writeAll(checksum, { size, offset: 0 }, content)) return;
      } catch (error) {
        this.#shutdown.signal.throwIfAborted();
        if (!isKind(error, "not_found")) cause = error;
      }
    }
    if (cause !== null) {
      const message = `the image file ${checksum.slice(0, 12)} cannot be fetched: ${errorMessage(cause)}`;
      throw isHostDelay(cause) ? new HostDelay(message) : new Error(message);
    }
    await this.#restore(checksum);
  }

  /** Takes a file from the backup store. `ImageStore` verifies it. */
  async #restore(checksum: string): Promise<void> {
    const { store, archive } = this.#deps;
    const signal = AbortSignal.any([this.#shutdown.signal, AbortSignal.timeout(WHOLE_FILE_TIMEOUT_MS)]);
    const take = async (path: string): Promise<void> => {
      const { size } = await stat(path);
      await store.writeAll(checksum, { size, offset: 0 }, chunksOf(path, signal));
    };
    await archive?.withImageFile(checksum, take, signal).catch((error: unknown) => {
      this.#shutdown.signal.throwIfAborted();
      throw new ImageFileLost(checksum, `reading it from the backup store failed: ${errorMessage(error)}`);
    });
    if (!(await store.has(checksum))) throw new ImageFileLost(checksum, "");
  }

  /** Lists this host, then a random holder, which spreads the load of a release. Other hosts may have the file too. */
  #sources(checksum: string): readonly MemberId[] {
    const ranked = this.#rankedHosts(checksum);
    return [...new Set([this.#deps.transport.self, ...ranked.slice(randomInt(HOLDERS), HOLDERS), ...ranked])];
  }

  #rankedHosts(checksum: string): readonly MemberId[] {
    const { registry, membership, transport } = this.#deps;
    return [...registry.state.members.keys()]
      .filter((peer) => peer === transport.self || membership.isAlive(peer))
      .map((peer) => ({ peer, rank: createHash("sha256").update(`${checksum} ${peer}`).digest("hex") }))
      .toSorted((a, b) => byText(a.rank, b.rank))
      .map(({ peer }) => peer);
  }
}
