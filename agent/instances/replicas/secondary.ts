import { randomUUID } from "node:crypto";

import type { Static, TSchema } from "typebox";

import type { Place } from "#agent/instances/drivers/driver.ts";
import type { MachineDriver } from "#agent/instances/machines/driver.ts";
import { formed } from "#agent/instances/names.ts";
import { DisksLost, type Storage } from "#agent/instances/storage.ts";
import { wantedOf } from "#agent/instances/wanted.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { coarsened, type Run } from "#shared/instances/blocks.ts";
import { unknownWriter, type Writers } from "#shared/instances/writers.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { DiskFile } from "./disk-file.ts";
import { nullIfDamaged, readHistory, writeHistory } from "./history.ts";
import {
  COMPARE,
  Comparing,
  FINISH,
  OPEN,
  Opening,
  Session,
  WRITE,
  Writing,
  type Opened,
} from "./protocol.ts";

const ANSWER_MS_MAX = 5000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Pick<Transport, "self" | "onRequest">;
  readonly driver: Pick<MachineDriver, "kill" | "see" | "serveReplica">;
  readonly storage: Pick<Storage, "make" | "remove" | "folderOf">;
  /** Runs `work` while no other operation on the instance runs on this host. */
  readonly alone: <T>(uuid: string, work: () => Promise<T>) => Promise<T>;
}

interface CatchingUp {
  readonly session: string;
  readonly epoch: number;
  readonly place: Place;
  readonly writers: Writers;
}

/** Serves resync requests for the disk replicas on this host. */
export class Secondary {
  readonly #deps: Deps;
  readonly #sessions = new Map<string, CatchingUp>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  serve(): void {
    const { transport, storage } = this.#deps;
    transport.onRequest(OPEN, async (from, body) => this.#open(from, formed(Opening, body)));
    this.#serve(COMPARE, Comparing, async ({ place }, { disk, blocks, hashes }) => {
      await using file = await DiskFile.open(diskIn(place, disk), "read");
      const own = await file.hashes(blocks);
      return blocks.filter((_block, i) => own[i] !== hashes[i]);
    });
    this.#serve(WRITE, Writing, async ({ place }, { disk, blocks, data }) => {
      await using file = await DiskFile.open(diskIn(place, disk), "write");
      for (const [i, block] of blocks.entries())
        await file.write(block, Buffer.from(data[i] ?? "", "base64"));
      await file.sync();
      return null;
    });
    this.#serve(FINISH, Session, async ({ place, writers }, { uuid }, instance) => {
      this.#sessions.delete(uuid);
      // Writes of a guest that last ran on this host may still be only in the page cache.
      for (const disk of place.disks) {
        await using file = await DiskFile.open(disk, "read");
        await file.sync();
      }
      await writeHistory(storage.folderOf(instance), { uuid, writers });
      return null;
    });
  }

  #serve<S extends TSchema>(
    method: string,
    form: S,
    work: (known: CatchingUp, asked: Static<S>, instance: Instance) => Promise<Wire>,
  ): void {
    this.#deps.transport.onRequest(method, async (from, body) => {
      const { uuid, session } = formed(Session, body);
      const demand = (): CatchingUp => {
        const known = this.#sessions.get(uuid);
        if (known?.session !== session) throw this.#refused("it has to begin anew");
        return known;
      };
      demand();
      return this.#alone(uuid, () => {
        const known = demand();
        return work(known, formed(form, body), this.#behind(from, uuid, known.epoch));
      });
    });
  }

  async #open(from: string, opening: Static<typeof Opening>): Promise<Static<typeof Opened>> {
    const { registry, transport, driver } = this.#deps;
    const { uuid, epoch, writers, key } = opening;
    // After a restart, both hosts may have stale registries from before they swapped roles.
    await registry.readBarrier({ timeoutMs: ANSWER_MS_MAX });
    this.#behind(from, uuid, epoch);
    return this.#alone(uuid, async () => {
      const instance = this.#behind(from, uuid, epoch);
      for (const one of this.#sessions.keys())
        if (one === uuid || registry.state.instances.get(one)?.replica?.host !== transport.self)
          this.#sessions.delete(one);
      const seen = await driver.see(uuid);
      const awaited = seen.state === "up" ? seen.migration : undefined;
      if (awaited === undefined || awaited.index !== instance.migration?.index) await driver.kill(uuid);
      const { place, wasWhole } = await this.#make(instance, writers);
      const written: Record<string, Run[]> = {};
      for (const disk of place.disks) {
        await using file = await DiskFile.open(disk, "read");
        written[disk.uuid] = coarsened(await file.written());
      }
      const launch = { ...wantedOf(registry.state, transport.self, instance), ...place, untilMs: null };
      const host = registry.state.members.get(transport.self)?.addr ?? "";
      const port = key === null ? 0 : await driver.serveReplica(launch, { epoch, key, host });
      const session = randomUUID();
      this.#sessions.set(uuid, { session, epoch, place, writers });
      return { session, port, wasWhole, written };
    });
  }

  /** Ensures that the replica's disks exist. Rejects if they hold writes that the primary never had. */
  async #make(instance: Instance, writers: Writers) {
    const { storage } = this.#deps;
    const { uuid, name, diskTemplate, replica } = instance;
    const folder = storage.folderOf(instance);
    const madeAt = replica?.madeAt;
    const before = await readHistory(folder, uuid).catch(nullIfDamaged);
    const stranger = madeAt === undefined ? unknownWriter(before?.writers ?? [], writers) : undefined;
    if (stranger !== undefined)
      throw new Error(
        `it has what ${stranger.host} wrote and the instance has not; muster instances replica ${name} --anew gives that up`,
      );
    const remove = (): Promise<void> => storage.remove(uuid, diskTemplate);
    if (madeAt !== undefined && before?.unfinished !== madeAt) await remove();
    const make = (): Promise<Place> =>
      storage.make({ ...instance, made: false }, () =>
        writeHistory(folder, { uuid, writers, unfinished: madeAt ?? 0 }),
      );
    const place = await make().catch(async (error: unknown) => {
      if (!(error instanceof DisksLost)) throw error;
      await remove();
      return make();
    });
    const history = (await readHistory(folder, uuid).catch(nullIfDamaged)) ?? { uuid, unfinished: 0 };
    await writeHistory(folder, { ...history, writers });
    return { place, wasWhole: history.unfinished === undefined };
  }

  /**
   * Throws unless the sender is the instance's host and the replica is behind. A replica eligible for failover must not
   * be modified.
   */
  #behind(from: string, uuid: string, epoch: number): Instance {
    const { registry, transport } = this.#deps;
    const instance = registry.state.instances.get(uuid);
    const { host, state, epoch: now } = instance?.replica ?? {};
    if (instance?.host === from && host === transport.self && state === "behind" && now === epoch)
      return instance;
    throw this.#refused("the registry says otherwise by now");
  }

  /** Wraps errors in a refusal, so that the requesting host receives the reason. */
  #alone<T>(uuid: string, work: () => Promise<T>): Promise<T> {
    return this.#deps.alone(uuid, work).catch((error: unknown) => {
      throw error instanceof AppError ? error : this.#refused((error as Error).message);
    });
  }

  #refused(reason: string): AppError {
    const { registry, transport } = this.#deps;
    const what = `bring the replica on ${nameOf(registry.state, transport.self)} up to date`;
    return new AppError("change_refused", { what, reason });
  }
}

function diskIn({ disks }: Place, uuid: string): Place["disks"][number] {
  const found = disks.find((disk) => disk.uuid === uuid);
  if (found === undefined) throw new Error("it has no such disk");
  return found;
}
