import { randomUUID } from "node:crypto";

import type { Static } from "typebox";

import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import type { QemuDriver } from "#agent/instances/drivers/qemu/driver.ts";
import { DisksLostError, type InstanceStorage } from "#agent/instances/storage/instance-storage.ts";
import { desiredInstanceOf } from "#agent/instances/desired-instance.ts";
import type { Rpc } from "#agent/lib/rpc.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ByteContent, FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { coarsenRanges, type BlockRange } from "#shared/instances/block-ranges.ts";
import { unknownWriter, type DiskWriters } from "#shared/instances/disk-writer-history.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { DiskFile } from "./disk-file.ts";
import * as level6 from "./level-6/base64-blocks.ts";
import { nullIfDamaged, readHistory, writeHistory } from "./writer-history.ts";
import {
  type Batch,
  COMPARE,
  FINISH,
  OPEN,
  type OpenRequest,
  type Session,
  WRITE,
  type OpenResponse,
} from "./protocol.ts";

const QUORUM_TIMEOUT_MS = 5000;
const STALL_MS = 60_000;

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Omit<FileTransport, "request">;
  readonly driver: Pick<QemuDriver, "kill" | "inspect" | "serveReplica">;
  readonly storage: Pick<InstanceStorage, "ensure" | "remove" | "directoryOf">;
  /** Runs `work` while no other operation on the instance runs on this host. */
  readonly runExclusive: <T>(uuid: string, work: () => Promise<T>) => Promise<T>;
}

interface ResyncSession {
  readonly session: string;
  readonly epoch: number;
  readonly paths: InstancePaths;
  readonly writers: DiskWriters;
}

/** Serves resync requests for the disk replicas on this host. */
export class ReplicationSecondary {
  readonly #deps: Deps;
  readonly #sessions = new Map<string, ResyncSession>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  serve(): void {
    const { transport, storage } = this.#deps;
    OPEN.handle(transport, (request, from) => this.#open(from, request));
    this.#serve(COMPARE, async ({ paths }, { disk, blocks, hashes }) => {
      await using file = await DiskFile.open(diskIn(paths, disk), "read");
      const own = await file.hashes(blocks);
      return blocks.filter((_block, i) => own[i] !== hashes[i]);
    });
    this.#serve(WRITE, ({ paths }, batch, _instance, { from, signal }) =>
      write(paths, batch, transport.streams.read(from, batch.ticket, { stallMs: STALL_MS, signal })),
    );
    this.#serve(level6.WRITE, ({ paths }, batch) => write(paths, batch, level6.decode(batch.data)));
    this.#serve(FINISH, async ({ paths, writers }, { uuid }, instance) => {
      this.#sessions.delete(uuid);
      // Writes of a guest that last ran on this host may still be only in the page cache.
      for (const disk of paths.disks) {
        await using file = await DiskFile.open(disk, "read");
        await file.sync();
      }
      await writeHistory(storage.directoryOf(instance), { uuid, writers });
      return null;
    });
  }

  #serve<Request extends Session, Response>(
    rpc: Rpc<Request, Response>,
    work: (
      known: ResyncSession,
      request: Request,
      instance: Instance,
      call: { readonly from: string; readonly signal: AbortSignal },
    ) => Promise<Response>,
  ): void {
    rpc.handle(this.#deps.transport, (request, from, signal) => {
      const { uuid, session } = request;
      const requireSession = (): ResyncSession => {
        const known = this.#sessions.get(uuid);
        if (known?.session !== session)
          throw this.#refused("the resync session is no longer valid and must be restarted");
        return known;
      };
      requireSession();
      return this.#runExclusive(uuid, () => {
        const known = requireSession();
        return work(known, request, this.#requireBehind(from, uuid, known.epoch), { from, signal });
      });
    });
  }

  async #open(from: string, request: Static<typeof OpenRequest>): Promise<Static<typeof OpenResponse>> {
    const { registry, transport, driver } = this.#deps;
    const { uuid, epoch, writers, key } = request;
    // After a restart, both hosts may have stale registries from before they swapped disk replication roles.
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    this.#requireBehind(from, uuid, epoch);
    return this.#runExclusive(uuid, async () => {
      const instance = this.#requireBehind(from, uuid, epoch);
      for (const one of this.#sessions.keys())
        if (one === uuid || registry.state.instances.get(one)?.replica?.host !== transport.self)
          this.#sessions.delete(one);
      const status = await driver.inspect(uuid);
      const awaited = status.state === "up" ? status.migration : undefined;
      if (awaited === undefined || awaited.index !== instance.migration?.index) await driver.kill(uuid);
      const { paths, wasWhole } = await this.#ensureDisks(instance, writers);
      const written: Record<string, BlockRange[]> = {};
      for (const disk of paths.disks) {
        await using file = await DiskFile.open(disk, "read");
        written[disk.uuid] = coarsenRanges(await file.written());
      }
      const desired = desiredInstanceOf(registry.state, transport.self, instance);
      const launch = { ...desired, ...paths, untilMs: null };
      const host = registry.state.members.get(transport.self)?.addr ?? "";
      const port = key === null ? 0 : await driver.serveReplica(launch, { epoch, key, host });
      const session = randomUUID();
      this.#sessions.set(uuid, { session, epoch, paths, writers });
      return { session, port, wasWhole, written };
    });
  }

  /** Ensures that the replica's disks exist. Rejects if they hold writes that the primary never had. */
  async #ensureDisks(instance: Instance, writers: DiskWriters) {
    const { storage } = this.#deps;
    const { uuid, name, diskTemplate, replica } = instance;
    const directory = storage.directoryOf(instance);
    const madeAt = replica?.madeAt;
    const before = await readHistory(directory, uuid).catch(nullIfDamaged);
    const divergentWriter = madeAt === undefined ? unknownWriter(before?.writers ?? [], writers) : undefined;
    if (divergentWriter !== undefined)
      throw new Error(
        `the replica has writes from ${divergentWriter.host} that the instance lacks; to discard them, run \`muster instances replica ${name} --resync\``,
      );
    const remove = (): Promise<void> => storage.remove(uuid, diskTemplate);
    if (madeAt !== undefined && before?.unfinished !== madeAt) await remove();
    const make = (): Promise<InstancePaths> =>
      storage.ensure({ ...instance, made: false }, () =>
        writeHistory(directory, { uuid, writers, unfinished: madeAt ?? 0 }),
      );
    const paths = await make().catch(async (error: unknown) => {
      if (!(error instanceof DisksLostError)) throw error;
      await remove();
      return make();
    });
    const history = (await readHistory(directory, uuid).catch(nullIfDamaged)) ?? { uuid, unfinished: 0 };
    await writeHistory(directory, { ...history, writers });
    return { paths, wasWhole: history.unfinished === undefined };
  }

  /**
   * Throws unless the sender is the instance's host and the replica is behind. A replica eligible for failover must not
   * be modified.
   */
  #requireBehind(from: string, uuid: string, epoch: number): Instance {
    const { registry, transport } = this.#deps;
    const instance = registry.state.instances.get(uuid);
    const { host, state, epoch: now } = instance?.replica ?? {};
    if (instance?.host === from && host === transport.self && state === "behind" && now === epoch)
      return instance;
    throw this.#refused("the instance's host or replica has changed in the registry");
  }

  /** Wraps errors in a refusal, so that the requesting host receives the reason. */
  #runExclusive<T>(uuid: string, work: () => Promise<T>): Promise<T> {
    return this.#deps.runExclusive(uuid, work).catch((error: unknown) => {
      throw error instanceof AppError ? error : this.#refused(errorMessage(error));
    });
  }

  #refused(reason: string): AppError {
    const { registry, transport } = this.#deps;
    const what = `bring the replica on ${nameOf(registry.state, transport.self)} up to date`;
    return new AppError("change_refused", { what, reason });
  }
}

async function write(paths: InstancePaths, { disk, blocks }: Static<typeof Batch>, content: ByteContent) {
  await using file = await DiskFile.open(diskIn(paths, disk), "write");
  await file.write(blocks, content);
  await file.sync();
  return null;
}

function diskIn({ disks }: InstancePaths, uuid: string): InstancePaths["disks"][number] {
  const found = disks.find((disk) => disk.uuid === uuid);
  if (found === undefined) throw new Error("the instance has no such disk");
  return found;
}
