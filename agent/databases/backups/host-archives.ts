import type { ArchiveDriver } from "#agent/databases/engines/archive-interface.ts";
import type { DatabaseBackupSetting, SetBackupStatus } from "#agent/ports/database-backups.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { appliedSetOf } from "#shared/registry/queries/database-config.ts";
import { ContinuousArchive, type ArchivedDatabase } from "./continuous-archive.ts";
import type { DatabaseStore } from "./log-store.ts";
import type { ArchiveDeps } from "./backup-series.ts";

interface Deps extends Omit<ArchiveDeps, "store"> {
  readonly registry: Pick<Registry, "state" | "watch">;
}

interface Source extends Omit<ArchivedDatabase, "driver" | "report"> {
  readonly archive: ArchiveDriver | undefined;
  readonly parts: Pick<ArchivedDatabase, "report">;
}

/** Keeps a `ContinuousArchive` for each local database that needs one. */
export class HostArchives implements AsyncDisposable {
  readonly #deps: Deps;
  /** The host's databases, which come and go. */
  readonly #sources: readonly Source[];
  readonly #archives = new Map<Source, ContinuousArchive>();
  #watch: Disposable | null = null;
  #target: { readonly store: DatabaseStore; readonly setting: DatabaseBackupSetting } | null = null;

  constructor(deps: Deps, sources: readonly Source[]) {
    this.#deps = deps;
    this.#sources = sources;
  }

  start(store: DatabaseStore, setting: DatabaseBackupSetting): void {
    this.#watch = this.#deps.registry.watch(["configVersions", "masters"], () => this.#reconcile());
    this.configure(store, setting);
  }

  /** Cancels the work under way, so that none mixes two stores or keys. */
  configure(store: DatabaseStore, setting: DatabaseBackupSetting): void {
    if (this.#watch === null) return;
    void this.#stopAll();
    this.#target = { store, setting };
    this.#reconcile();
  }

  ofNode(uuid: string): ContinuousArchive | undefined {
    this.#reconcile();
    return this.#archives.entries().find(([source]) => source.uuid === uuid)?.[1];
  }

  get setStatuses(): readonly (readonly [string, SetBackupStatus])[] {
    return [...this.#archives].flatMap(([{ uuid }, { status }]) => {
      const set = appliedSetOf(this.#deps.registry.state, uuid);
      return set === undefined || status === undefined ? [] : [[set.uuid, status] as const];
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#watch?.[Symbol.dispose]();
    [this.#watch, this.#target] = [null, null];
    await this.#stopAll();
  }

  async #stopAll(): Promise<void> {
    const stopping = [...this.#archives.values()].map((one) => one[Symbol.asyncDispose]());
    this.#archives.clear();
    await Promise.all(stopping);
  }

  #reconcile(): void {
    for (const [source, archive] of this.#archives) {
      if (this.#sources.includes(source)) continue;
      this.#archives.delete(source);
      void archive[Symbol.asyncDispose]();
    }
    if (this.#target === null) return;
    const { store, setting } = this.#target;
    for (const source of this.#sources) {
      const { uuid, name, kind, archive: driver } = source;
      if (driver === undefined || this.#archives.has(source)) continue;
      const database = { uuid, name, kind, driver, report: source.parts.report };
      const archive = new ContinuousArchive({ ...this.#deps, store }, database, setting);
      this.#archives.set(source, archive);
      archive.start();
    }
  }
}
