import type { Guest, Progress } from "#agent/instances/replication/resync.ts";
import { HostDelay } from "#agent/lib/host-delay.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { BLOCK_BYTES } from "#shared/instances/block-ranges.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { CopyFile, DataPath, ReplicaLink, Setup } from "./copy-interface.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

const QUORUM_TIMEOUT_MS = 2500;

export interface MirrorDeps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly log: Log;
  readonly path: DataPath;
  readonly file: CopyFile;
  readonly link: ReplicaLink;
  /** Returns 32 random bytes in hex. */
  readonly newKey: () => string;
}

/** Returns the command's log index. Rejects if the registry refuses it. */
export async function commit(registry: Pick<Registry, "submit">, command: Command): Promise<number> {
  return await submitOrThrow(registry, command, { timeoutMs: QUORUM_TIMEOUT_MS });
}

/** The part of a command that makes it apply only to the volume as the owner has seen it. */
export const seenOf = ({ id, host, replica }: Volume) => ({ id, host, epoch: replica?.epoch ?? 0 });

/**
 * The owner's transitions between writing alone and writing to both copies, which must not overlap. They keep one rule:
 * while the registry calls the replica anything but behind, no write completes without it. So each way to write alone
 * begins with `volume.behind`, and `volume.caught_up` follows only once the other ways have ended.
 */
export class Mirror {
  readonly #deps: MirrorDeps;
  /** The setup of a `detach` that has not completed. */
  #detaching: Setup | undefined;

  constructor(deps: MirrorDeps) {
    this.#deps = deps;
  }

  /** Whether the writes so far went to the replica that the record names, at its epoch. */
  isAttached({ replica }: Volume): boolean {
    const { setup } = this.#deps.path;
    return setup?.mode === "mirrored" && setup.epoch === replica?.epoch;
  }

  isInSync(volume: Volume): boolean {
    return this.isAttached(volume) && volume.replica?.state !== "behind";
  }

  /** Whether `detach` has failed halfway, which may hold all writes until it is repeated. */
  get isHalfDetached(): boolean {
    return this.#deps.path.setup === this.#detaching;
  }

  /**
   * Gives the replica a new epoch for a resync, and returns the record with it. An earlier attempt's requests and its
   * `volume.caught_up` may still be under way, and must not take effect while this one rewrites the replica.
   */
  renew(volume: Volume): Promise<Volume> {
    return this.#commitEpoch("volume.behind", volume);
  }

  /** Starts to serve equal copies, or this one alone if the replica's host does not take part. */
  async resume(volume: Volume, signal: AbortSignal): Promise<void> {
    const { path, file, link, newKey } = this.#deps;
    const resumed = await this.#commitEpoch("volume.resume", volume);
    await file.claim(resumed);
    await file.prepare(resumed);
    const key = newKey();
    try {
      await path.start(resumed, this.#mirrored(resumed, key, await link.resume(resumed, key, signal)));
    } catch (error) {
      signal.throwIfAborted();
      this.#deps.log.warn({ err: error }, "a volume starts without its replica");
      await this.startAlone(resumed, { mode: "alone", size: resumed.size, tracksChanges: true });
    }
  }

  async startAlone(volume: Volume, setup: Extract<Setup, { mode: "plain" | "alone" }>): Promise<void> {
    const { registry, path, file } = this.#deps;
    await commit(registry, { type: "volume.behind", ...seenOf(volume) });
    await file.claim(volume);
    await file.prepare(volume);
    await path.start(volume, setup);
  }

  /** Goes on without the replica, and at the record's size. */
  async detach(volume: Volume): Promise<void> {
    const { registry, path, file } = this.#deps;
    const tracksChanges = this.isInSync(volume);
    await commit(registry, { type: "volume.behind", ...seenOf(volume) });
    if (path.setup?.size !== volume.size) await file.prepare(volume);
    await path.replace((this.#detaching = { mode: "alone", size: volume.size, tracksChanges }));
    this.#detaching = undefined;
  }

  /** Stops serving a volume that nothing has mounted. If no write was in flight, the copies need no comparison. */
  async stop(volume: Volume, signal: AbortSignal): Promise<void> {
    const { registry, path, file } = this.#deps;
    await using paused = this.isInSync(volume) ? await path.pause(signal).catch(() => null) : null;
    await path.stop();
    await file
      .sync(volume)
      .catch((error: unknown) => (paused === null ? undefined : Promise.reject(error as Error)));
    if (paused !== null)
      await commit(registry, { type: "volume.caught_up", ...seenOf(volume), state: "equal" });
  }

  /** Brings a renewed replica up to date, while the volume is served alone or not at all. */
  async resync(volume: Volume, progress: Progress, signal: AbortSignal): Promise<void> {
    const { registry, path, file, link, newKey, log } = this.#deps;
    const key = path.setup === null ? null : newKey();
    await file.claim(volume);
    if (key === null) await file.prepare(volume);
    const session = await link.open(volume, key, signal);
    await session.catchUp(
      key === null ? null : await this.#attach(this.#mirrored(volume, key, session.port), signal),
      progress,
    );
    signal.throwIfAborted();
    await commit(registry, {
      type: "volume.caught_up",
      ...seenOf(volume),
      state: key === null ? "equal" : "mirrored",
    });
    const mib = (blocks: number): number => (blocks * BLOCK_BYTES) / 2 ** 20;
    log.info(
      { compared_mib: mib(progress.compared), sent_mib: mib(progress.sent) },
      "a volume's replica caught up",
    );
  }

  async #commitEpoch(type: "volume.behind" | "volume.resume", volume: Volume): Promise<Volume> {
    const { registry } = this.#deps;
    const epoch = await commit(registry, { type, ...seenOf(volume) });
    const current = registry.state.volumes.get(volume.id);
    if (current?.replica?.epoch !== epoch) throw new HostDelay("the volume has changed meanwhile");
    return current;
  }

  /** The record of changes ends with the daemon that has kept it, so no write may come between the two. */
  async #attach(setup: Extract<Setup, { mode: "mirrored" }>, signal: AbortSignal): Promise<Guest> {
    const { path } = this.#deps;
    const whilePaused = async <T>(work: () => Promise<T>): Promise<T> => {
      await using _paused = await path.pause(signal);
      return await work();
    };
    const changes = await whilePaused(async () => {
      const found = await path.changes();
      await path.replace(setup);
      return found;
    });
    return {
      changesOf: () => Promise.resolve(changes),
      drain: () => whilePaused(() => Promise.resolve()),
      whilePaused: (work) => whilePaused(work).then(() => undefined),
    };
  }

  #mirrored({ size, replica }: Volume, key: string, port: number): Extract<Setup, { mode: "mirrored" }> {
    const host = this.#deps.registry.state.members.get(replica?.host ?? "")?.addr ?? "";
    return { mode: "mirrored", size, epoch: replica?.epoch ?? 0, host, port, key };
  }
}
