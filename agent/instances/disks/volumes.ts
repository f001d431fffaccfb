import { WorkloadPath } from "#agent/files/workload-path.ts";
import { plainUuid } from "#agent/instances/names.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { NODES } from "#agent/privileged/volumes.ts";
import { volumeOrders, type VolumeOrders } from "#agent/programs/volumes.ts";
import { findPrivileged } from "#agent/supervision/privileged.ts";
import type { HostInstances } from "#shared/model/instances.ts";
import type { Disk, DiskStore, Holder, Making } from "./store.ts";

/** The volume group's capacity changes only through outside actions, so it is measured rarely. */
const MEASURE_EVERY_MS = 60_000;

interface Deps {
  readonly orders: VolumeOrders;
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

/**
 * Stores disks as fully allocated LVM logical volumes. Only the root helper opens them (agent/privileged/volume.sh).
 */
export class Volumes implements DiskStore {
  readonly #deps: Deps;
  readonly #group: string;
  readonly #nodes: string;
  /** Total capacity for volumes in MiB (free plus already allocated), or why the group is unusable. */
  #room: number | string | null = null;
  #dueMs = 0;

  constructor(deps: Deps, { group, nodes = NODES }: Options) {
    this.#deps = deps;
    this.#group = group;
    this.#nodes = nodes;
  }

  /** The volume capacity that the host advertises. Empty while the volume group is unusable. */
  get offer(): Pick<HostInstances, "volumes"> {
    return typeof this.#room === "number" ? { volumes: this.#room } : {};
  }

  /** Measures the group's capacity when due and returns whether it changed. Never rejects. */
  async measure(): Promise<boolean> {
    const { orders, clock, log } = this.#deps;
    if (clock.monotonicMs() < this.#dueMs) return false;
    this.#dueMs = clock.monotonicMs() + MEASURE_EVERY_MS;
    const room = await orders({ do: "volume", to: "room", group: this.#group })
      .then(countIn)
      .catch((error: unknown) => (error as Error).message);
    if (room === this.#room) return false;
    this.#room = room;
    if (typeof room === "string")
      log.warn(
        { reason: room },
        "volume group is unusable; instances that need it will not be placed on this host",
      );
    return true;
  }

  pathOf({ uuid }: Holder, disk: string): string {
    return `${this.#nodes}/${this.#group}/${plainUuid(uuid)}.${plainUuid(disk)}`;
  }

  async list(of: Holder): Promise<ReadonlyMap<string, number>> {
    const said = await this.#deps.orders({ ...this.#about(of), to: "list" });
    const lines = said.matchAll(/^[\w-]+\.([\w-]+) (\d+)$/gm);
    return new Map(lines.map(([, disk = "", usable]) => [disk, Number(usable)]));
  }

  async make(of: Holder, { uuid: disk, size }: Disk, { isNew }: Pick<Making, "isNew">): Promise<void> {
    const { orders, stopped } = this.#deps;
    if (!isNew && !(await this.list(of)).has(disk)) throw new Error("one of its volumes has just gone");
    while (countIn(await orders({ ...this.#about(of), to: "make", disk, size })) < size)
      stopped.throwIfAborted();
  }

  async remove(of: Holder, disk: string): Promise<void> {
    await this.#deps.orders({ ...this.#about(of), to: "remove", disk });
  }

  async taken(): Promise<number> {
    return 0;
  }

  readonly raw = {
    read: async (of: Holder, disk: Disk, file: string): Promise<void> => {
      // The copy skips holes, so the target volume must be all zeros.
      await this.remove(of, disk.uuid);
      await this.make(of, disk, { isNew: true });
      await this.#copy(of, { to: "fill", disk: disk.uuid, file }, this.#deps.stopped);
    },
    write: async (of: Holder, disk: string, file: string, signal: AbortSignal): Promise<void> => {
      await (await WorkloadPath.entry(file).open("create")).close();
      await this.#copy(of, { to: "dump", disk, file }, signal);
    },
  };

  async #copy(
    of: Holder,
    what: { readonly to: "fill" | "dump"; readonly disk: string; readonly file: string },
    signal: AbortSignal,
  ): Promise<void> {
    for (let said = "0"; said.trim() !== "done";) {
      signal.throwIfAborted();
      said = await this.#deps.orders({ ...this.#about(of), ...what, from: countIn(said) });
    }
  }

  #about({ uuid }: Holder) {
    return { do: "volume", group: this.#group, instance: uuid } as const;
  }
}

/** Returns this host's LVM store, or undefined if no volume group is configured. */
export function openVolumes(deps: Omit<Deps, "orders">, group: string | null): Volumes | undefined {
  const orders: VolumeOrders = async (order) => volumeOrders(await findPrivileged())(order);
  return group === null ? undefined : new Volumes({ ...deps, orders }, { group });
}

function countIn(said: string): number {
  if (/^\d+\s*$/.test(said)) return Number(said);
  throw new Error(`root's part says ${JSON.stringify(said.slice(0, 80))} of a volume`);
}
