import { randomBytes } from "node:crypto";

import { Loop } from "#agent/lib/clock/loop.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { VOLUME_WHY_CHARS_MAX, type VolumeReport } from "#shared/model/volume-reports.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { StockDataPath } from "./data-path.ts";
import type { VolumeFiles } from "./volume-files.ts";
import { VolumeGrowth } from "./volume-growth.ts";
import { VolumeReconciler, type ReconcilerDeps } from "./volume-reconciler.ts";
import type { VolumeRoot } from "./volume-root.ts";

export interface LocalVolumeDeps extends Omit<
  ReconcilerDeps,
  "path" | "file" | "newKey" | "removeCopy" | "onStep"
> {
  readonly membership: ClusterView["membership"];
  readonly file: VolumeFiles;
  readonly root: VolumeRoot;
  readonly holdUsers: (volume: Volume, signal: AbortSignal) => Promise<Disposable>;
  readonly wakeUsers: (volume: Volume) => void;
  /** Called when its report has changed. */
  readonly onChange: () => void;
  readonly onGone: () => void;
}

/** Connects the parts that keep one volume on this host. */
export class LocalVolume implements AsyncDisposable {
  readonly reconciler: VolumeReconciler;
  readonly path: StockDataPath;
  readonly #deps: LocalVolumeDeps;
  readonly #id: string;
  readonly #growth: VolumeGrowth;
  /** Growing waits for as long as the volume's writes do, so it has a loop of its own. */
  readonly #growing: Loop;
  #seen = { report: "", isReady: false };

  /** @param tag Separates several agents on one machine. */
  constructor(given: LocalVolumeDeps, id: string, tag: string) {
    const deps = { ...given, log: given.log.child({ volume: id }) };
    const { root, file, log } = deps;
    [this.#deps, this.#id] = [deps, id];
    const pathDeps = {
      root,
      fileOf: (volume: Volume) => file.diskOf(volume).path,
      onFault: () => this.reconciler.wake(),
    };
    const path = (this.path = new StockDataPath(pathDeps, {
      name: `${id}-${tag}`,
      directory: file.directoryOf(id),
    }));
    this.#growth = new VolumeGrowth({ ...deps, path });
    this.#growing = new Loop(deps, (signal) => this.#grow(signal), {
      onError: (err) => log.warn({ err }, "failed to measure a volume"),
    });
    const onStep: ReconcilerDeps["onStep"] = ({ isGone }) => {
      if (isGone) return deps.onGone();
      this.#growing.tick();
      this.#notify();
    };
    const newKey = (): string => randomBytes(32).toString("hex");
    this.reconciler = new VolumeReconciler(
      { ...deps, path, newKey, removeCopy: () => file.remove(id), onStep },
      id,
    );
  }

  /** Whether a container can mount it now. */
  get isReady(): boolean {
    const volume = this.#owned;
    if (volume === undefined || !this.#isServed || !this.path.isAlive()) return false;
    const { isSuspended, isLeaving } = this.#deps.constraintsOf(volume);
    const { owned } = this.reconciler;
    const isChanging = this.#growth.isPending(volume) || owned.isStopping || owned.isOutdated(volume);
    return !isSuspended && !isLeaving && !isChanging;
  }

  get report(): VolumeReport | null {
    const volume = this.#owned;
    if (volume === undefined) return null;
    const [{ owned, failure, fault }, { usedMib }] = [this.reconciler, this.#growth];
    const { percent: resynced } = owned.resyncs;
    const ofResync =
      volume.replica?.state === "behind" ? owned.resyncs.lastErrorWith(volume.replica.host) : undefined;
    const why = (failure?.why ?? this.#growth.why ?? owned.whyPlain ?? ofResync)
      ?.slice(0, VOLUME_WHY_CHARS_MAX)
      .toWellFormed();
    return {
      id: this.#id,
      mode: owned.mode,
      ...(usedMib !== undefined && { usedMib }),
      ...(resynced !== undefined && { resynced: resynced - (resynced % 5) }),
      ...(why !== undefined && { why }),
      ...(fault !== undefined && { fault }),
    };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#growing[Symbol.dispose]();
    await this.reconciler[Symbol.asyncDispose]();
    this.path[Symbol.dispose]();
  }

  get #owned(): Volume | undefined {
    const volume = this.#deps.registry.state.volumes.get(this.#id);
    return volume?.host === this.#deps.self ? volume : undefined;
  }

  get #isServed(): boolean {
    return this.path.isStarted && this.path.setup?.mode !== "replica";
  }

  async #grow(signal: AbortSignal): Promise<void> {
    const volume = this.#owned;
    if (volume === undefined || !this.#isServed) return this.#growth.reset();
    // Growing counts as a use, or a volume without users would be stopped in the middle of it.
    if (this.#growth.isPending(volume)) this.reconciler.owned.isGrowing = true;
    await this.#growth.step(volume, signal).finally(() => (this.reconciler.owned.isGrowing = false));
    this.#notify();
  }

  #notify(): void {
    const [before, volume] = [this.#seen, this.#owned];
    this.#seen = { report: JSON.stringify(this.report), isReady: this.isReady };
    if (this.#seen.report !== before.report) this.#deps.onChange();
    if (volume !== undefined && this.#seen.isReady && !before.isReady) this.#deps.wakeUsers(volume);
  }
}
