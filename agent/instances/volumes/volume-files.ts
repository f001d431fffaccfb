import { join } from "node:path";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { contentOf, formatVolume } from "#agent/instances/drivers/container/ext4-disks.ts";
import { isPlainUuid, requirePlainUuid } from "#agent/instances/path-component-validation.ts";
import { DiskFile } from "#agent/instances/replication/disk-file.ts";
import { prepareReplica } from "#agent/instances/replication/replica-files.ts";
import {
  claimDisks,
  nullIfDamaged,
  readHistory,
  removeHistory,
  writeHistory,
} from "#agent/instances/replication/writer-history.ts";
import { allocatedBytesOf, RAW_FILES, rawFileOf } from "#agent/instances/storage/disks/raw-files.ts";
import {
  DisksLostError,
  VOLUMES_DIRECTORY,
  type InstanceStorage,
} from "#agent/instances/storage/instance-storage.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { DiskWriters } from "#shared/instances/disk-writer-history.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import type { CopyFile } from "./copy-interface.ts";

// Each volume has a directory on each of its hosts. A named volume's file is in there. An instance's own volume stays
// one of its disks, in its directory, so that backups, exports and restores treat it like the others.

const MIB = 2 ** 20;

/** Says under which cluster a copy was last used. Only that cluster's registry can prove that it is not needed. */
const Origin = Type.Object({
  cluster: Type.String(),
  /** Set for the replica of an instance's own volume. */
  replicaOf: Type.Optional(Type.String()),
});
type Origin = Static<typeof Origin>;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly storage: Pick<InstanceStorage, "local" | "directoryOf" | "ensure" | "remove" | "recreateLost">;
  /** Runs `work` while no other operation on an instance runs on this host. */
  readonly runExclusive: <T>(uuid: string, work: () => Promise<T>) => Promise<T>;
}

/** The files of the volumes on this host. */
export class VolumeFiles implements CopyFile {
  readonly #deps: Deps;
  readonly #root: string;

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#root = join(deps.storage.local, VOLUMES_DIRECTORY);
  }

  async list(): Promise<readonly string[]> {
    return (await WorkloadPath.entry(this.#root).list()).filter(isPlainUuid);
  }

  directoryOf(id: string): string {
    return join(this.#root, requirePlainUuid(id));
  }

  /** Its `uuid` is the volume's ID. */
  diskOf(volume: Volume): { readonly uuid: string; readonly path: string; readonly size: number } {
    const { directory, disk } = this.#placeOf(volume);
    return { uuid: volume.id, path: rawFileOf(directory, disk), size: volume.size };
  }

  async inspect(volume: Volume): ReturnType<CopyFile["inspect"]> {
    const { path } = this.diskOf(volume);
    const content = await contentOf(path).catch((error: unknown) => {
      if (errorCode(error) === "ENOENT" || errorCode(error) === "EIO") return null;
      throw error;
    });
    const history = await readHistory(this.directoryOf(volume.id), volume.id);
    const usedMib = (await allocatedBytesOf(path)) / MIB;
    if (content === null || (volume.made && history?.unfinished !== undefined))
      return { state: "lost", usedMib };
    return { state: content.isBlank ? "blank" : content.bytes === null ? "lost" : "whole", usedMib };
  }

  async prepare(volume: Volume): Promise<void> {
    const { id, name, made } = volume;
    await this.#stamp(volume, "owner");
    // An earlier attempt to make a named volume may have been cut short. A recovered registry may not know of its use.
    const isNew = name !== undefined && !made && (await this.writersOf(volume)).length === 0;
    // A whole file stays, because a delayed `volume.made` may take effect at any time.
    if (isNew && (await this.inspect(volume)).state !== "whole")
      await WorkloadPath.entry(this.diskOf(volume).path).remove();
    if (name === undefined && !made) await removeHistory(this.directoryOf(id));
    await this.#ensureFile(volume, isNew);
    if (!(await contentOf(this.diskOf(volume).path)).isBlank) return;
    await formatVolume(this.diskOf(volume).path);
    await this.sync(volume);
  }

  async claim(volume: Volume): Promise<void> {
    await this.#stamp(volume, "owner");
    await claimDisks(this.directoryOf(volume.id), { ...volume, uuid: volume.id }, this.#deps.registry.state);
  }

  async sync(volume: Volume): Promise<void> {
    await using file = await DiskFile.open(this.diskOf(volume), "read");
    await file.sync();
  }

  async writersOf({ id }: Volume): Promise<DiskWriters> {
    return (await readHistory(this.directoryOf(id), id))?.writers ?? [];
  }

  /** Forgets a volume's history, because its instance gets other files. */
  forget({ id }: Volume): Promise<void> {
    return removeHistory(this.directoryOf(id));
  }

  /** Makes a replica's file ready for a resync, and returns whether it was ever fully synced. */
  async prepareReplica(volume: Volume, writers: DiskWriters): Promise<boolean> {
    const [{ id: uuid, replica }, file] = [volume, WorkloadPath.entry(this.diskOf(volume).path)];
    const directory = this.directoryOf(uuid);
    await makeDirectory(directory, 0o700);
    // Within one cluster's log, the registry decides which copy counts.
    const isGuarded = ((await this.#originOf(uuid))?.cluster ?? this.#cluster) !== this.#cluster;
    const wasWhole = await prepareReplica(
      {
        uuid,
        directory,
        madeAt: replica?.madeAt,
        isGuarded,
        remedy: `remove ${directory} on that host`,
        remove: async () => {
          await removeHistory(directory);
          await file.remove();
        },
        ensure: async (onNew) => {
          if ((await file.stat()) === null) await onNew();
          await this.#ensureInstanceDirectory(volume);
          await this.#ensureFile(volume, true);
          return true;
        },
      },
      writers,
    );
    await this.#stamp(volume, "replica");
    return wasWhole;
  }

  /** Records the owner's writers for a replica that is equal. Rejects unless this host has all of it. */
  async resumeReplica(volume: Volume, writers: DiskWriters): Promise<void> {
    const [{ id: uuid }, directory] = [volume, this.directoryOf(volume.id)];
    const history = await readHistory(directory, uuid).catch(nullIfDamaged);
    if (history === null || (await this.inspect(volume)).state !== "whole")
      throw new Error("the replica's file is lost");
    await this.#ensureFile(volume, false);
    await writeHistory(directory, { uuid, writers });
    await this.#stamp(volume, "replica");
  }

  /** Removes a copy that the current registry has no use for. Returns false if another cluster may need it. */
  async remove(id: string): Promise<boolean> {
    const { registry, storage, runExclusive } = this.#deps;
    const { cluster = this.#cluster, replicaOf: uuid } = (await this.#originOf(id)) ?? {};
    if (cluster !== this.#cluster) return false;
    // This wakes the instance's reconciler, which removes the files of an instance that exists.
    if (uuid !== undefined)
      await runExclusive(uuid, async () =>
        registry.state.instances.has(uuid) ? undefined : storage.remove(uuid, "file"),
      );
    await WorkloadPath.entry(this.directoryOf(id)).remove();
    return true;
  }

  get #cluster(): string {
    const { id, incarnation } = this.#deps.registry.state.cluster ?? {};
    return `${id} ${incarnation}`;
  }

  #placeOf({ id, of }: Volume): { readonly directory: string; readonly disk: string } {
    if (of === undefined) return { directory: this.directoryOf(id), disk: id };
    return {
      directory: this.#deps.storage.directoryOf({ uuid: of.instance, diskTemplate: "file" }),
      disk: of.disk,
    };
  }

  async #ensureFile(volume: Volume, isNew: boolean): Promise<void> {
    const { directory, disk } = this.#placeOf(volume);
    await RAW_FILES.ensure(
      { uuid: volume.id, directory },
      { uuid: disk, size: volume.size },
      { isNew, isInUse: false },
    );
    if (isNew) await new WorkloadPath(directory).syncDirectory();
  }

  /** Gives an instance a directory on its replicas' host, in which it can start after a takeover. */
  async #ensureInstanceDirectory({ of }: Volume): Promise<void> {
    const { registry, storage, runExclusive } = this.#deps;
    const instance = registry.state.instances.get(of?.instance ?? "");
    if (instance === undefined) return;
    await runExclusive(instance.uuid, () =>
      storage.ensure({ ...instance, made: false }).catch(async (error: unknown) => {
        // Another volume's empty file is no replica: its history says so, or it has no file system.
        if (!(error instanceof DisksLostError)) throw error;
        await storage.recreateLost(instance, null);
      }),
    );
  }

  async #originOf(id: string): Promise<Origin | null> {
    const found = tryParseJson(
      await this.#originFile(id)
        .readText()
        .catch(() => ""),
    );
    return Value.Check(Origin, found) ? found : null;
  }

  #originFile(id: string): WorkloadPath {
    return new WorkloadPath(this.directoryOf(id)).below("origin.json");
  }

  async #stamp({ id, of }: Volume, role: "owner" | "replica"): Promise<void> {
    const origin = { cluster: this.#cluster, ...(role === "replica" && of && { replicaOf: of.instance }) };
    if (JSON.stringify(await this.#originOf(id)) === JSON.stringify(origin)) return;
    await makeDirectory(this.directoryOf(id), 0o700);
    await this.#originFile(id).write(JSON.stringify(origin));
  }
}
