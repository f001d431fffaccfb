import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { requirePlainUuid } from "#agent/instances/path-component-validation.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { VOLUME_DEVICE_ROOT } from "#agent/privileged/lvm-volumes.ts";
import { createVolumeRequester, type VolumeRequester } from "#agent/host/programs/lvm-requests.ts";
import { findPrivileged } from "#agent/host/supervision/root-helper-client.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";
import type { Disk, DiskStore, DiskOwner, EnsureDiskOptions } from "./disk-store-interface.ts";

/** The volume group's capacity changes only through outside actions, so it is measured rarely. */
const MEASURE_EVERY_MS = 60_000;

interface Deps {
  readonly sendRequest: VolumeRequester;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
  /** Aborted when the agent stops. */
  readonly stopped: AbortSignal;
}

interface Options {
  readonly group: string;
  /** Directory in which the root helper creates the volumes' device nodes. */
  readonly nodes?: string;
}

/** Stores disks as fully allocated LVM volumes, opened only by the root helper (agent/privileged/volume.sh). */
export class LvmVolumes implements DiskStore {
  readonly #deps: Deps;
  readonly #group: string;
  readonly #nodes: string;
  /** Total capacity for volumes in MiB (free plus already allocated), or why the group is unusable. */
  #capacity: number | string | null = null;
  #dueMs = 0;

  constructor(deps: Deps, { group, nodes = VOLUME_DEVICE_ROOT }: Options) {
    this.#deps = deps;
    this.#group = group;
    this.#nodes = nodes;
  }

  /** The volume capacity that the host advertises. Empty while the volume group is unusable. */
  get offer(): Pick<HostInstances, "volumes"> {
    return typeof this.#capacity === "number" ? { volumes: this.#capacity } : {};
  }

  /** Measures the LVM volume group's capacity when due and returns whether it changed. Never rejects. */
  async measure(): Promise<boolean> {
    const { sendRequest, clock, log } = this.#deps;
    if (clock.monotonicMs() < this.#dueMs) return false;
    this.#dueMs = clock.monotonicMs() + MEASURE_EVERY_MS;
    const capacity = await sendRequest({ do: "volume", to: "room", group: this.#group })
      .then(parseCount)
      .catch(errorMessage);
    if (capacity === this.#capacity) return false;
    this.#capacity = capacity;
    if (typeof capacity === "string")
      log.warn(
        { reason: capacity },
        "volume group is unusable; instances that need it will not be placed on this host",
      );
    return true;
  }

  pathOf({ uuid }: DiskOwner, disk: string): string {
    return `${this.#nodes}/${this.#group}/${requirePlainUuid(uuid)}.${requirePlainUuid(disk)}`;
  }

  async list(owner: DiskOwner): Promise<ReadonlyMap<string, number>> {
    const output = await this.#deps.sendRequest({ ...this.#baseRequest(owner), to: "list" });
    const lines = output.matchAll(/^[\w-]+\.([\w-]+) (\d+)$/gm);
    return new Map(lines.map(([, disk = "", usable]) => [disk, Number(usable)]));
  }

  async ensure(
    owner: DiskOwner,
    { uuid: disk, size }: Disk,
    { isNew }: Pick<EnsureDiskOptions, "isNew">,
  ): Promise<void> {
    const { sendRequest, stopped } = this.#deps;
    if (!isNew && !(await this.list(owner)).has(disk))
      throw new Error("one of the instance's volumes has disappeared");
    while (parseCount(await sendRequest({ ...this.#baseRequest(owner), to: "make", disk, size })) < size)
      stopped.throwIfAborted();
  }

  async remove(owner: DiskOwner, disk: string): Promise<void> {
    await this.#deps.sendRequest({ ...this.#baseRequest(owner), to: "remove", disk });
  }

  async allocatedBytes(): Promise<number> {
    return 0;
  }

  readonly raw = {
    read: async (owner: DiskOwner, disk: Disk, file: string): Promise<void> => {
      // The copy skips holes, so the target volume must be all zeros.
      await this.remove(owner, disk.uuid);
      await this.ensure(owner, disk, { isNew: true });
      await this.#copy(owner, { to: "fill", disk: disk.uuid, file }, this.#deps.stopped);
    },
    write: async (owner: DiskOwner, disk: string, file: string, signal: AbortSignal): Promise<void> => {
      await (await WorkloadPath.entry(file).open("create")).close();
      await this.#copy(owner, { to: "dump", disk, file }, signal);
    },
  };

  async #copy(
    owner: DiskOwner,
    what: { readonly to: "fill" | "dump"; readonly disk: string; readonly file: string },
    signal: AbortSignal,
  ): Promise<void> {
    for (let output = "0"; output.trim() !== "done";) {
      signal.throwIfAborted();
      const from = parseCount(output);
      output = await this.#deps.sendRequest({ ...this.#baseRequest(owner), ...what, from });
    }
  }

  #baseRequest({ uuid }: DiskOwner) {
    return { do: "volume", group: this.#group, instance: uuid } as const;
  }
}

export function openVolumes(deps: Omit<Deps, "sendRequest">, group: string | null): LvmVolumes | undefined {
  const sendRequest: VolumeRequester = async (request) =>
    createVolumeRequester(await findPrivileged())(request);
  return group === null ? undefined : new LvmVolumes({ ...deps, sendRequest }, { group });
}

function parseCount(output: string): number {
  if (/^\d+\s*$/.test(output)) return Number(output);
  throw new Error(
    `unexpected output from the root helper for a volume: ${JSON.stringify(output.slice(0, 80))}`,
  );
}
