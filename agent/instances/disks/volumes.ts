import { WorkloadPath } from "#agent/files/workload-path.ts";
import { plainUuid } from "#agent/instances/names.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import { NODES } from "#agent/privileged/volumes.ts";
import { volumeOrders, type VolumeOrders } from "#agent/programs/volumes.ts";
import { findPrivileged } from "#agent/supervision/privileged.ts";
import type { HostInstances } from "#shared/model/instances.ts";
import type { Disk, DiskStore, Holder, Making } from "./store.ts";

/** Its room changes only by what others do to the group. Milliseconds. */
const MEASURE_EVERY_MS = 60_000;

interface Deps {
  readonly orders: VolumeOrders;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Log;
  /** Is given when the agent stops. */
  readonly stopped: AbortSignal;
}

interface Options {
  readonly group: string;
  /** Where root puts their devices. */
  readonly nodes?: string;
}

/** A disk is a logical volume of LVM, which takes all of its room at once. The agent opens none: root's part does all (agent/privileged/volume.sh). */
export class Volumes implements DiskStore {
  readonly #deps: Deps;
  readonly #group: string;
  readonly #nodes: string;
  /** What they may take together, MiB: what is free, and what they take already. Or why there can be none. */
  #room: number | string | null = null;
  #dueMs = 0;

  constructor(deps: Deps, { group, nodes = NODES }: Options) {
    this.#deps = deps;
    this.#group = group;
    this.#nodes = nodes;
  }

  /** What its host tells of it: nothing while the group cannot be used. */
  get offer(): Pick<HostInstances, "volumes"> {
    return typeof this.#room === "number" ? { volumes: this.#room } : {};
  }

  /** Resolves with whether there is news of that. Never rejects. */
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
      log.warn({ reason: room }, "the volume group cannot be used; no instance that needs it comes here");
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
      // Holes are left out, so it has to be all zeros.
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

/** Those of this host; undefined: its settings name no group. */
export function openVolumes(deps: Omit<Deps, "orders">, group: string | null): Volumes | undefined {
  const orders: VolumeOrders = async (order) => volumeOrders(await findPrivileged())(order);
  return group === null ? undefined : new Volumes({ ...deps, orders }, { group });
}

function countIn(said: string): number {
  if (/^\d+\s*$/.test(said)) return Number(said);
  throw new Error(`root's part says ${JSON.stringify(said.slice(0, 80))} of a volume`);
}
