import { contentOf, UNUSED_BYTES_MIN } from "#agent/instances/drivers/container/ext4-disks.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { GROW_AT, grownSizeOf } from "#shared/instances/volumes/growth.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { StockDataPath } from "./data-path.ts";
import { commit } from "./mirror.ts";
import type { VolumeFiles } from "./volume-files.ts";

const MIB = 2 ** 20;
const RETRY_MS = 60_000;
/** A volume that is written to is measured this often, and sooner, but no more often than `soonest`, if it may be full. */
const MEASURE_MS = { usual: 300_000, soonest: 2000, full: 30_000 };
/** A measurement is outdated once this much has been written. */
const OUTDATED_BYTES = 32 * MIB;
const UNMOUNT = { everyMs: 50, times: 200 };

interface Deps {
  readonly registry: Pick<Registry, "state" | "submit">;
  readonly membership: ClusterView["membership"];
  readonly clock: Clock;
  readonly log: Log;
  readonly path: Pick<StockDataPath, "setup" | "device" | "fileSystem" | "isMounted">;
  readonly file: Pick<VolumeFiles, "diskOf" | "prepare">;
  /** Keeps a volume's users stopped. */
  readonly holdUsers: (volume: Volume, signal: AbortSignal) => Promise<Disposable>;
}

interface Measurement {
  readonly atMs: number;
  /** The device's counter of written bytes. */
  readonly written: number;
  /** The share of blocks or of inodes in use, whichever is higher. */
  readonly fullness: number;
}

/** Gives a served volume's file system the size of its record, and raises that size if the volume grows by itself. */
export class VolumeGrowth {
  readonly #deps: Deps;
  /** The size that the file system has, or to which it has just failed to grow. */
  #checked = { size: 0, untilMs: 0 };
  #measured: Measurement | null = null;
  usedMib: number | undefined;
  why: string | undefined;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Whether a user that starts now would see less than the record's size. */
  isPending({ size }: Volume): boolean {
    return this.#checked.size !== size;
  }

  /** Call when the volume is no longer served, since its file may then be replaced. */
  reset(): void {
    [this.#checked, this.#measured] = [{ size: 0, untilMs: 0 }, null];
  }

  async step(volume: Volume, signal: AbortSignal): Promise<void> {
    const { path, clock, log } = this.#deps;
    const { setup } = path;
    if (setup === null || (setup.mode !== "plain" && setup.size !== volume.size)) return;
    if (!this.isPending(volume) && clock.monotonicMs() < this.#checked.untilMs)
      return this.#growIfFull(volume);
    try {
      await this.#resize(volume, signal);
      [this.#checked, this.why] = [{ size: volume.size, untilMs: Infinity }, undefined];
    } catch (error) {
      signal.throwIfAborted();
      log.warn({ err: error }, "failed to grow a volume's file system");
      this.#checked = { size: volume.size, untilMs: clock.monotonicMs() + RETRY_MS };
      this.why = `its file system cannot grow: ${errorMessage(error)}`;
    }
  }

  async #resize(volume: Volume, signal: AbortSignal): Promise<void> {
    const { path, file, clock, log, holdUsers } = this.#deps;
    const { size } = volume;
    const { bytes } = await contentOf(file.diskOf(volume).path);
    if (bytes === null || size * MIB - bytes < UNUSED_BYTES_MIN) return;
    await file.prepare(volume);
    this.#measured = null;
    const isInUse = async (): Promise<boolean> =>
      (await path.fileSystem({ to: "grow", size })).trim() === "mounted";
    if (!(await isInUse())) return;
    log.warn({}, "stopping a volume's users, because this host cannot grow a mounted file system");
    using _held = await holdUsers(volume, signal);
    for (let polls = 0; path.isMounted() && polls < UNMOUNT.times; polls += 1)
      await clock.sleep(UNMOUNT.everyMs, signal);
    if (await isInUse()) throw new Error("it is still mounted");
  }

  async #growIfFull(volume: Volume): Promise<void> {
    const { registry, membership, path, clock } = this.#deps;
    const [{ bytes: written }, atMs] = [path.device.writes(), clock.monotonicMs()];
    if (!path.isMounted()) {
      if (written - (this.#measured?.written ?? 0) >= OUTDATED_BYTES) this.usedMib = undefined;
      return;
    }
    if (!this.#isMeasurementDue(volume, written, atMs)) return;
    // Also a failed measurement is not repeated at once.
    this.#measured = { fullness: 0, ...this.#measured, atMs, written };
    const numbers = (await path.fileSystem({ to: "measure" })).split(" ").map(Number);
    const [blockBytes = 0, blocks = 1, freeBlocks = 1, inodes = 1, freeInodes = 1] = numbers;
    const fullness = 1 - Math.min(freeBlocks / blocks, freeInodes / inodes);
    this.#measured = { atMs, written, fullness };
    this.usedMib = Math.max(0, Math.round(((blocks - freeBlocks) * blockBytes) / MIB)) || 0;
    if (!volume.grows || !(fullness >= GROW_AT) || this.#checked.untilMs !== Infinity) return;
    const size = grownSizeOf({ registry: registry.state, membership }, volume);
    this.why =
      size > volume.size ? undefined : "it is nearly full, and its hosts have no space for it to grow";
    if (size > volume.size) await commit(registry, { type: "volume.change", id: volume.id, size });
  }

  /** A measurement takes a process as root, and a volume fills by no more than is written to it. */
  #isMeasurementDue({ size, grows }: Volume, written: number, nowMs: number): boolean {
    if (this.#measured === null) return true;
    const { atMs, fullness, written: before } = this.#measured;
    // Small files use up inodes twice as fast as blocks.
    const mayBeFull = grows && fullness + (2 * (written - before)) / (size * MIB) >= GROW_AT;
    if (grows && fullness >= GROW_AT) return nowMs - atMs >= MEASURE_MS.full;
    const usual = written - before >= OUTDATED_BYTES ? MEASURE_MS.full : MEASURE_MS.usual;
    return written !== before && nowMs - atMs >= (mayBeFull ? MEASURE_MS.soonest : usual);
  }
}
