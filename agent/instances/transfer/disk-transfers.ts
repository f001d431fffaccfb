import { randomUUID } from "node:crypto";
import { dirname } from "node:path";

import { Type, type Static } from "typebox";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { FileTransport } from "#agent/ports/mesh-transport.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { EXPORT_TASK, IMPORT_TASK } from "#shared/instances/operation-plans.ts";
import { RESTORE_RETAINED_TASK } from "#shared/instances/retained-file-plans.ts";
import { RetainedId } from "#shared/model/retained-files.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ARRIVAL_MARKER, pack, type ArchiveStream } from "#agent/instances/storage/archives/tar-writer.ts";
import { parseOrBadRequest, PlainName, PlainUuid } from "#agent/instances/path-component-validation.ts";
import { ARRIVING_SUFFIX } from "#agent/instances/storage/instance-storage.ts";
import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";
import { ASKS_FOR_STREAM, GRANTS_STREAM, defineRpc, badRequest, peerRefused } from "#agent/lib/rpc.ts";
import { raceAbort, raceTimeout } from "#agent/lib/timeouts.ts";

/** Size of one chunk of a disk transfer. */
const CHUNK_BYTES = 512 * 1024;
const REQUEST_TIMEOUT_MS = 30_000;
const ARCHIVE_WAIT_MS = REQUEST_TIMEOUT_MS / 2;
const READ_BARRIER_TIMEOUT_MS = 5000;
/** Attempts per chunk before the whole disk transfer has to restart. */
const TRIES = 10;
const RETRY_MS = 1000;
const STALL_MS = TRIES * REQUEST_TIMEOUT_MS;
/** An outgoing disk transfer is dropped after this long without a request. */
const IDLE_MS = 60_000;

/** What a host can send: the disks of an instance that is moving or being exported, an export, or retained files. */
const TransferSubject = Type.Union([
  Type.Object({ kind: Type.Enum(["move", "instance"]), of: PlainUuid }),
  Type.Object({ kind: Type.Literal("export"), of: PlainName }),
  Type.Object({ kind: Type.Literal("retained"), of: RetainedId }),
]);
type TransferSubject = Readonly<Static<typeof TransferSubject>>;

/** The job task that entitles a host to a subject, and its parameter that names the subject. */
const RECEIVING_TASKS = {
  instance: [EXPORT_TASK, "uuid"],
  export: [IMPORT_TASK, "export"],
  retained: [RESTORE_RETAINED_TASK, "retained"],
} as const;

const ChunkRequest = Type.Intersect([
  TransferSubject,
  Type.Object({
    /** Random ID chosen by the receiver to distinguish transfer attempts. */
    transfer: Type.String({ maxLength: 64 }),
    piece: Type.Integer({ minimum: 0 }),
    ...ASKS_FOR_STREAM,
  }),
]);
type ChunkRequest = Static<typeof ChunkRequest>;
const ChunkResponse = Type.Object({ data: Type.String(), last: Type.Boolean(), ...GRANTS_STREAM });
const READ_CHUNK = defineRpc("instances.disks", "bulk", {
  request: ChunkRequest,
  response: ChunkResponse,
  onBadRequest: badRequest("body", "is malformed"),
  onBadResponse: peerRefused("the disk data is in an unknown format"),
});

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: FileTransport;
  readonly clock: Clock;
  readonly directoryOf: (uuid: string) => string;
  /** Streams an instance's directory as an archive. May be slow to start. */
  readonly pack: (uuid: string, signal: AbortSignal) => Promise<ArchiveStream>;
  /** Streams retained files as an archive. Omitted if this host retains none. */
  readonly packRetained?: (id: string, signal: AbortSignal) => Promise<ArchiveStream>;
  /** Returns the directory of the named export. */
  readonly exportOf: (name: string) => string;
  /** Keeps an instance stopped until the result is disposed, so that its disks do not change. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  /** Returns the user that an image runs as on this host. */
  readonly ownerOf: (image: string) => Promise<SystemUser | null>;
}

interface DownloadOptions {
  /** The directory to download the disks into, which is recreated. */
  readonly into: string;
  readonly disks: Instance["disks"];
  readonly owner?: SystemUser | null;
  readonly signal: AbortSignal;
  /** Called before each chunk. May throw to abort the download. */
  readonly check?: () => void;
}

interface OutgoingTransfer {
  readonly transfer: string;
  readonly archive: Promise<Archive>;
  readonly controller: AbortController;
  piece: number;
  /** The last chunk, cached for retries, since a response may be lost or arrive after the receiver's timeout. */
  lastResponse: Promise<Chunk>;
  isActive: boolean;
}

interface Archive {
  readonly isComplete: ArchiveStream["isComplete"];
  readonly chunks: AsyncIterator<Buffer>;
  /** Releases the instance that was stopped for this archive. */
  readonly end: () => void;
}

interface Chunk {
  readonly parts: readonly Buffer[];
  readonly last: boolean;
}

/** Copies instance disks between hosts as sparse archives. */
export class DiskTransfers implements Disposable {
  readonly #deps: Deps;
  readonly #outgoing = new Map<string, OutgoingTransfer>();
  #idleTimer: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    READ_CHUNK.handle(deps.transport, async (body, from) => {
      await this.#authorize(from, body);
      const offer =
        body.stream && deps.transport.streams?.offer(from, (signal) => this.#send(from, body, signal));
      if (offer) return { data: "", last: false, ticket: offer.ticket };
      const { parts, last } = await this.#serve(body);
      return { data: Buffer.concat(parts).toString("base64"), last };
    });
  }

  /** Fetches a moved instance's disks from its source host. Rejects if the instance is reassigned meanwhile. */
  async fetch(
    {
      uuid,
      term,
      source,
      disks,
      system: image,
    }: Pick<Instance, "uuid" | "term" | "source" | "disks" | "system">,
    signal: AbortSignal,
  ): Promise<void> {
    const directory = this.#deps.directoryOf(uuid);
    const arrived = await new WorkloadPath(directory)
      .below(ARRIVAL_MARKER)
      .readText()
      .catch(() => "");
    if (source === null || Number(arrived) === term) return;
    const unfinished = `${directory}${ARRIVING_SUFFIX}`;
    const check = (): void => {
      if (this.#deps.registry.state.instances.get(uuid)?.term !== term)
        throw refused("fetch the instance's disks", "the instance has been reassigned");
    };
    const owner = await this.#deps.ownerOf(image);
    const options = { into: unfinished, disks, owner, signal, check };
    await this.download({ kind: "move", of: uuid }, source, options);
    await new WorkloadPath(unfinished).below(ARRIVAL_MARKER).write(`${term}\n`);
    // Any existing local copy of the instance's directory is outdated.
    await WorkloadPath.entry(directory).remove();
    await WorkloadPath.entry(unfinished).moveTo(WorkloadPath.entry(directory));
    await syncDirectory(dirname(directory));
  }

  /** Downloads an archive of disks from another host. Resolves once all of it is unpacked and synced. */
  async download(
    subject: TransferSubject,
    source: string,
    { into, disks, owner = null, signal, check }: DownloadOptions,
  ): Promise<void> {
    parseOrBadRequest(TransferSubject, subject);
    const diskMax = Math.max(0, ...disks.map(({ size }) => size));
    await using archive = await ArchiveExtractor.into(into, { diskMax, owner, keepsLinks: true });
    check?.();
    for await (const bytes of this.#receive(
      source,
      { ...subject, transfer: randomUUID(), piece: 0 },
      signal,
    )) {
      check?.();
      // The extractor keeps a chunk for longer than a byte stream does.
      await archive.write(Buffer.from(bytes));
    }
    await archive.finish();
  }

  [Symbol.dispose](): void {
    for (const key of this.#outgoing.keys()) this.#drop(key);
    this.#idleTimer?.[Symbol.dispose]();
  }

  async *#receive(source: string, first: ChunkRequest, signal: AbortSignal): AsyncGenerator<Buffer> {
    const { self, streams } = this.#deps.transport;
    if (source === self) return yield* this.#send(self, first, signal);
    for (let piece = 0, isLast = false; !isLast; piece += 1) {
      const request = { ...first, piece, stream: streams !== undefined };
      const { data, last, ticket } = await this.#requestChunk(source, request, signal);
      if (streams && ticket) return yield* streams.read(source, ticket, { stallMs: STALL_MS, signal });
      yield Buffer.from(data, "base64");
      isLast = last;
    }
  }

  /** Yields an archive for as long as its receiver is authorized. */
  async *#send(to: string, first: ChunkRequest, signal: AbortSignal): AsyncGenerator<Buffer> {
    try {
      for (let { piece } = first, isLast = false; !isLast; piece += 1) {
        await this.#authorize(to, first);
        const { parts, last } = await raceAbort(this.#serve({ ...first, piece }), signal);
        yield* parts;
        isLast = last;
      }
    } finally {
      for (const [key, { transfer }] of this.#outgoing) if (transfer === first.transfer) this.#drop(key);
    }
  }

  async #requestChunk(
    source: string,
    body: ChunkRequest,
    signal: AbortSignal,
  ): Promise<Static<typeof ChunkResponse>> {
    const { transport, clock } = this.#deps;
    for (let tries = 1; ; tries += 1) {
      try {
        return await READ_CHUNK.call(transport, source, body, { timeoutMs: REQUEST_TIMEOUT_MS, signal });
      } catch (error) {
        const isLost = error instanceof AppError && /^peer_(?:unreachable|timeout)$/.test(error.kind);
        if (!isLost || tries === TRIES) throw error;
        await clock.sleep(RETRY_MS, signal);
      }
    }
  }

  async #authorize(from: string, body: TransferSubject): Promise<void> {
    // Only the authorized host gets the disks. Its registry may be ahead, so catch up before refusing.
    if (!this.#isAuthorized(from, body)) await this.#catchUp();
    if (!this.#isAuthorized(from, body))
      throw refused(
        "send the instance's disks",
        "the registry does not list the requesting host as their destination",
      );
  }

  async #serve(body: ChunkRequest): Promise<Chunk> {
    const { kind, of, transfer, piece } = body;
    // Several hosts may read an export or retained files concurrently. Other transfers have a single receiver.
    const key = kind === "export" || kind === "retained" ? transfer : `${kind} ${of}`;
    const known = this.#outgoing.get(key);
    const current = known?.transfer === transfer ? known : piece === 0 ? this.#begin(key, body) : null;
    if (current === null || piece < current.piece || piece > current.piece + 1)
      throw refused("resume the disk transfer", "the disks must be sent again from the start");
    current.isActive = true;
    if (piece > current.piece) {
      current.piece = piece;
      current.lastResponse = this.#nextChunk(current.archive);
    }
    return current.lastResponse;
  }

  /** Returns an empty chunk if the archive is slow to start, so that the receiver does not time out. */
  async #nextChunk(archive: Promise<Archive>): Promise<Chunk> {
    const started = await raceTimeout(this.#deps.clock, ARCHIVE_WAIT_MS, archive, () => null);
    return started === null ? { parts: [Buffer.alloc(0)], last: false } : readChunk(started);
  }

  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: READ_BARRIER_TIMEOUT_MS }).catch(() => undefined);
  }

  /** Allows disk downloads only by an instance's new host, or one with a job task that needs them. */
  #isAuthorized(from: string, { kind, of }: TransferSubject): boolean {
    const { registry, transport } = this.#deps;
    if (kind === "move") {
      const instance = registry.state.instances.get(of);
      return instance?.host === from && instance.source === transport.self;
    }
    const [work, key] = RECEIVING_TASKS[kind];
    return liveJobs(registry.state).some((job) => {
      const step = awaitedStep(job);
      if (step?.do !== "hosts" || step.work !== work) return false;
      return step.tasks.some(({ peer, params }) => peer === from && params[key] === of);
    });
  }

  #begin(key: string, { kind, of, transfer }: ChunkRequest): OutgoingTransfer {
    this.#drop(key);
    const controller = new AbortController();
    const archive = this.#open({ kind, of }, controller.signal);
    archive.catch(() => undefined); // Opening the archive may fail while no request is awaiting it.
    const lastResponse = Promise.resolve({ parts: [], last: false });
    const outgoing = { transfer, archive, controller, piece: -1, lastResponse, isActive: true };
    this.#outgoing.set(key, outgoing);
    this.#idleTimer ??= this.#deps.clock.every(IDLE_MS, () => this.#dropIdle());
    return outgoing;
  }

  async #open({ kind, of }: TransferSubject, signal: AbortSignal): Promise<Archive> {
    const { exportOf, hold, packRetained } = this.#deps;
    const held = kind === "instance" ? await hold(of, signal) : null;
    const end = (): void => held?.[Symbol.dispose]();
    if (signal.aborted) end();
    signal.throwIfAborted();
    const packing = async (): Promise<ArchiveStream> => {
      if (kind !== "retained") return kind === "export" ? pack(exportOf(of)) : this.#deps.pack(of, signal);
      if (packRetained === undefined) throw refused("send the retained files", "this host has none");
      return packRetained(of, signal);
    };
    const { content, isComplete, stop } = await packing().catch((error: unknown) => {
      end();
      throw error;
    });
    const stopAll = (): void => {
      stop();
      end();
    };
    if (signal.aborted) stopAll();
    signal.addEventListener("abort", stopAll, { once: true });
    return { isComplete, chunks: content[Symbol.asyncIterator]() as AsyncIterator<Buffer>, end };
  }

  #dropIdle(): void {
    for (const [key, outgoing] of this.#outgoing) {
      if (!outgoing.isActive) this.#drop(key);
      outgoing.isActive = false;
    }
  }

  #drop(key: string): void {
    this.#outgoing.get(key)?.controller.abort();
    this.#outgoing.delete(key);
  }
}

function refused(what: string, reason: string): AppError {
  return new AppError("change_refused", { what, reason });
}

async function readChunk({ isComplete, chunks, end }: Archive): Promise<Chunk> {
  const found: Buffer[] = [];
  let bytes = 0;
  while (bytes < CHUNK_BYTES) {
    const { done, value } = await chunks.next();
    if (done === true) {
      end();
      if (!(await isComplete)) throw new Error("the disks of an instance cannot be read");
      return { parts: found, last: true };
    }
    found.push(value);
    bytes += value.length;
  }
  return { parts: found, last: false };
}
