import { openStore } from "#agent/lib/backup-store/open-store.ts";
import type { BackupKind } from "#agent/lib/backup-store/store-interface.ts";
import { refusingOnError } from "#agent/lib/task-errors.ts";
import type { BackupStoreSetting, IncarnationListing } from "#agent/ports/backup-store.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { StoredIncarnationList } from "#shared/contract/backup-incarnations.ts";
import type { DatabaseBackup } from "#shared/model/database-backups.ts";
import type { InstanceBackup } from "#shared/model/instance-backups.ts";
import { incarnationTagOf, timeOfId } from "#shared/registry/queries/backup-ids.ts";
import {
  DELETE_INCARNATION_TASK,
  removableOf,
  storedIncarnations,
  whyKeptWhole,
  type StoreContents,
} from "#shared/registry/queries/stored-incarnations.ts";
import { IMAGE_BACKUPS, REGISTRY_BACKUPS } from "./stored-files.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly kinds: {
    readonly databases: BackupKind<DatabaseBackup>;
    readonly instances: BackupKind<InstanceBackup>;
  };
}

type Setting = BackupStoreSetting & { readonly dataDir: string };

/** Lists what each incarnation of the cluster has in this host's backup store, and deletes that of another one. */
export class StoreIncarnations implements IncarnationListing {
  readonly #deps: Deps;
  readonly #setting: () => Setting;

  constructor(deps: Deps, setting: () => Setting) {
    this.#deps = deps;
    this.#setting = setting;
  }

  get taskHandler(): TaskHandler {
    return {
      name: DELETE_INCARNATION_TASK,
      execute: (task) => refusingOnError("delete the backups", task.signal, () => this.#delete(task)),
    };
  }

  async list(signal: AbortSignal): Promise<StoredIncarnationList> {
    const { stores, contents } = await this.#read(signal);
    const incarnations = storedIncarnations(this.#deps.registry.state, contents);
    return { location: stores.databases.location, incarnations };
  }

  async #read(signal: AbortSignal) {
    const [deps, setting] = [this.#deps, this.#setting()];
    const stores = {
      databases: await openStore(deps, setting, deps.kinds.databases),
      instances: await openStore(deps, setting, deps.kinds.instances),
      registry: await openStore(deps, setting, REGISTRY_BACKUPS),
      images: await openStore(deps, setting, IMAGE_BACKUPS),
    };
    const contents: StoreContents = {
      databases: await stores.databases.list(signal),
      instances: await stores.instances.list(signal),
      registry: await stores.registry.list(signal),
      images: await stores.images.list(signal),
    };
    return { stores, contents };
  }

  async #delete({ params, signal, appendLog }: HostTask): Promise<{ deleted: number; kept: number }> {
    const { registry, clock } = this.#deps;
    const [tag, { refusal }] = [String(params["tag"]), this.#setting()];
    if (refusal !== undefined) throw new Error(refusal);
    const { stores, contents } = await this.#read(signal);
    const found = storedIncarnations(registry.state, contents).find((one) => one.tag === tag);
    if (found === undefined) return { deleted: 0, kept: 0 };
    const reason = whyKeptWhole(registry.state, found, clock.now());
    if (reason !== null) throw new Error(reason);
    const removable = removableOf(registry.state, contents, tag);
    const isOfTag = (id: string): boolean =>
      incarnationTagOf(registry.state, { id, at: timeOfId(id) ?? 0, host: "" }) === tag;
    // Registry backups go first, so that an interruption leaves none without its data or its image files.
    for (const kind of ["registry", "databases", "instances", "images"] as const) {
      for (const { id } of removable[kind]) await stores[kind].remove(id, signal);
      await stores[kind].sweep(isOfTag, signal);
      appendLog(`deleted ${removable[kind].length} from ${stores[kind].location}`);
    }
    return { deleted: found.removable, kept: found.backups - found.removable };
  }
}
