import { randomUUID } from "node:crypto";

import type { Static } from "typebox";

import type { InstancePaths } from "#agent/instances/drivers/driver-interface.ts";
import type { Rpc } from "#agent/lib/rpc.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ByteContent, FileTransport } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { coarsenRanges, type BlockRange } from "#shared/instances/block-ranges.ts";
import type { DiskWriters } from "#shared/instances/disk-writer-history.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Replica } from "#shared/registry/records/replica.ts";
import { DiskFile } from "./disk-file.ts";
import * as level6 from "./level-6/base64-blocks.ts";
import { writeHistory } from "./writer-history.ts";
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

interface OpenedReplica extends Pick<Static<typeof OpenResponse>, "port" | "wasWhole"> {
  readonly disks: InstancePaths["disks"];
  /** Holds the writer history. */
  readonly directory: string;
}

/** This host's replicas of one kind of owner of disks: VMs, or volumes. */
export interface ReplicaStore {
  /** Returns undefined if no owner of this kind has the UUID. */
  recordOf(uuid: string): { readonly host: string | null; readonly replica?: Replica } | undefined;
  /** Runs `work` while no other operation on that owner runs on this host. */
  runExclusive<T>(uuid: string, work: () => Promise<T>): Promise<T>;
  /** Makes sure that the replica's files exist, ends all earlier writes to them, and accepts new ones with the key. */
  open(request: Static<typeof OpenRequest>): Promise<OpenedReplica>;
}

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Omit<FileTransport, "request">;
  readonly stores: readonly ReplicaStore[];
}

interface ResyncSession extends OpenedReplica {
  readonly session: string;
  readonly epoch: number;
  readonly writers: DiskWriters;
}

/** Serves resync requests for the replicas on this host. */
export class ReplicationSecondary {
  readonly #deps: Deps;
  readonly #sessions = new Map<string, ResyncSession>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  serve(): void {
    const { transport } = this.#deps;
    OPEN.handle(transport, (request, from) => this.#open(from, request));
    this.#serve(COMPARE, async (known, { disk, blocks, hashes }) => {
      await using file = await DiskFile.open(diskIn(known, disk), "read");
      const own = await file.hashes(blocks);
      return blocks.filter((_block, i) => own[i] !== hashes[i]);
    });
    this.#serve(WRITE, (known, batch, { from, signal }) =>
      write(known, batch, transport.streams.read(from, batch.ticket, { stallMs: STALL_MS, signal })),
    );
    this.#serve(level6.WRITE, (known, batch) => write(known, batch, level6.decode(batch.data)));
    this.#serve(FINISH, async ({ disks, directory, writers }, { uuid }) => {
      this.#sessions.delete(uuid);
      // Writes of a guest that last ran on this host may still be only in the page cache.
      for (const disk of disks) {
        await using file = await DiskFile.open(disk, "read");
        await file.sync();
      }
      await writeHistory(directory, { uuid, writers });
      return null;
    });
  }

  #serve<Request extends Session, Response>(
    rpc: Rpc<Request, Response>,
    work: (
      known: ResyncSession,
      request: Request,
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
      const { epoch } = requireSession();
      return this.#whileBehind({ from, uuid, epoch }, () =>
        work(requireSession(), request, { from, signal }),
      );
    });
  }

  async #open(from: string, request: Static<typeof OpenRequest>): Promise<Static<typeof OpenResponse>> {
    const { registry, transport, stores } = this.#deps;
    const { uuid, epoch, writers } = request;
    // After a restart, both hosts may have stale registries from before they swapped roles.
    await registry.readBarrier({ timeoutMs: QUORUM_TIMEOUT_MS });
    return this.#whileBehind({ from, uuid, epoch }, async (store) => {
      for (const one of this.#sessions.keys())
        if (one === uuid || !stores.some((any) => any.recordOf(one)?.replica?.host === transport.self))
          this.#sessions.delete(one);
      const opened = await store.open(request);
      const written: Record<string, BlockRange[]> = {};
      for (const disk of opened.disks) {
        await using file = await DiskFile.open(disk, "read");
        written[disk.uuid] = coarsenRanges(await file.written());
      }
      const session = randomUUID();
      this.#sessions.set(uuid, { ...opened, session, epoch, writers });
      return { session, port: opened.port, wasWhole: opened.wasWhole, written };
    });
  }

  /**
   * Runs `work` only if the sender is the owner's host and the replica is behind. A replica eligible for failover must
   * not be modified. Errors become refusals, so that the sender receives the reason.
   */
  async #whileBehind<T>(
    { from, uuid, epoch }: { readonly from: string; readonly uuid: string; readonly epoch: number },
    work: (store: ReplicaStore) => Promise<T>,
  ): Promise<T> {
    const { transport, stores } = this.#deps;
    const requireStore = (): ReplicaStore => {
      const found = stores.find((store) => {
        const { host, replica } = store.recordOf(uuid) ?? {};
        return (
          host === from &&
          replica?.host === transport.self &&
          replica.state === "behind" &&
          replica.epoch === epoch
        );
      });
      if (found === undefined) throw this.#refused("the host or the replica has changed in the registry");
      return found;
    };
    try {
      return await requireStore().runExclusive(uuid, () => work(requireStore()));
    } catch (error) {
      throw error instanceof AppError ? error : this.#refused(errorMessage(error));
    }
  }

  #refused(reason: string): AppError {
    const { registry, transport } = this.#deps;
    const what = `bring the replica on ${nameOf(registry.state, transport.self)} up to date`;
    return new AppError("change_refused", { what, reason });
  }
}

async function write(opened: OpenedReplica, { disk, blocks }: Static<typeof Batch>, content: ByteContent) {
  await using file = await DiskFile.open(diskIn(opened, disk), "write");
  await file.write(blocks, content);
  await file.sync();
  return null;
}

function diskIn({ disks }: OpenedReplica, uuid: string): InstancePaths["disks"][number] {
  const found = disks.find((disk) => disk.uuid === uuid);
  if (found === undefined) throw new Error("the replica has no such disk");
  return found;
}
