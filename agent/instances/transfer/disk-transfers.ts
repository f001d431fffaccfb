import { addAbortListener } from "node:events";
import { dirname } from "node:path";
import { addAbortSignal } from "node:stream";

import { Type, type Static } from "typebox";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { syncDirectory } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { ByteContent, FileTransport } from "#agent/ports/mesh-transport.ts";
import type { SystemUser } from "#agent/host/supervision/run-as-user.ts";
import { AppError, isPeerLost } from "#shared/errors/app-error.ts";
import { EXPORT_TASK, IMPORT_TASK } from "#shared/instances/operation-plans.ts";
import { RESTORE_RETAINED_TASK } from "#shared/instances/retained-file-plans.ts";
import { RetainedId } from "#shared/model/retained-files.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ARRIVAL_MARKER, pack, type ArchiveStream } from "#agent/instances/storage/archives/tar-writer.ts";
import { parseOrBadRequest, PlainName, PlainUuid } from "#agent/instances/path-component-validation.ts";
import { ARRIVING_SUFFIX } from "#agent/instances/storage/instance-storage.ts";
import { ArchiveExtractor } from "#agent/instances/storage/archives/extractor.ts";
import { raceTimeout } from "#agent/lib/timeouts.ts";
import { serveDownloads, type Download } from "#agent/lib/downloads.ts";

/** Attempts to reach the sender before a disk transfer fails. */
const TRIES = 10;
const RETRY_MS = 1000;
/** Allows for tar, which is silent while it looks for a disk's holes. */
const STALL_MS = 300_000;
/** While an archive is slow to start, an empty chunk is sent at this interval. */
const KEEPALIVE_MS = 15_000;
/** An archive is sent in batches, which saves system calls. The receiver is authorized again for each. */
const BATCH_BYTES = 512 * 1024;
const READ_BARRIER_TIMEOUT_MS = 5000;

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

const READ = { method: "instances.disks", request: TransferSubject, timeoutMs: 30_000, stallMs: STALL_MS };

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: FileTransport;
  readonly clock: Clock;
  readonly directoryOf: (uuid: string) => string;
  /** Streams an instance's directory as an archive. May be slow to start. */
  readonly pack: (uuid: string, signal: AbortSignal) => Promise<ArchiveStream>;
  /** Streams retained files as an archive. */
  readonly packRetained: (id: string, signal: AbortSignal) => Promise<ArchiveStream>;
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

/** Copies instance disks between hosts as sparse archives. */
export class DiskTransfers implements Disposable {
  readonly #deps: Deps;
  readonly #download: Download<TransferSubject>;
  readonly #outgoing = new Map<AbortController, TransferSubject>();

  constructor(deps: Deps) {
    this.#deps = deps;
    this.#download = serveDownloads(deps.transport, READ, async (subject, from) => {
      await this.#authorize(from, subject);
      return { source: (signal) => this.#send(from, subject, signal) };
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
    for await (const bytes of await this.#request(source, subject, signal)) {
      check?.();
      // The extractor keeps a chunk for longer than a byte stream does.
      await archive.write(Buffer.from(bytes));
    }
    await archive.finish();
  }

  [Symbol.dispose](): void {
    for (const sending of this.#outgoing.keys()) sending.abort(interrupted());
  }

  async #request(source: string, subject: TransferSubject, signal: AbortSignal): Promise<ByteContent> {
    for (let tries = 1; ; tries += 1) {
      try {
        return (await this.#download(source, subject, signal)).content;
      } catch (error) {
        const isLost = isPeerLost(error);
        if (!isLost || tries === TRIES) throw error;
        await this.#deps.clock.sleep(RETRY_MS, signal);
      }
    }
  }

  /** Yields an archive for as long as its receiver is authorized. */
  async *#send(to: string, subject: TransferSubject, ended: AbortSignal): AsyncGenerator<Buffer> {
    // An instance's disks have a single receiver, so an earlier transfer is an abandoned attempt, and may hold the instance.
    if (subject.kind === "move" || subject.kind === "instance")
      for (const [earlier, { kind, of }] of this.#outgoing)
        if (kind === subject.kind && of === subject.of) earlier.abort(interrupted());
    const sending = new AbortController();
    const signal = AbortSignal.any([ended, sending.signal]);
    this.#outgoing.set(sending, subject);
    try {
      await this.#authorize(to, subject);
      const opening = this.#open(subject, signal);
      let archive: ArchiveStream | undefined;
      while (!(archive = await raceTimeout(this.#deps.clock, KEEPALIVE_MS, opening, undefined, signal)))
        yield Buffer.alloc(0);
      const batch: Buffer[] = [];
      let bytes = 0;
      for await (const chunk of addAbortSignal(signal, archive.content) as AsyncIterable<Buffer>) {
        batch.push(chunk);
        bytes += chunk.length;
        if (bytes < BATCH_BYTES) continue;
        await this.#authorize(to, subject);
        yield* batch.splice(0);
        bytes = 0;
      }
      yield* batch;
      if (!(await archive.isComplete))
        throw refused("send the instance's disks", "a file changed or could not be read");
    } catch (error) {
      throw signal.aborted ? signal.reason : error;
    } finally {
      sending.abort();
      this.#outgoing.delete(sending);
    }
  }

  /** Starts an archive. Aborting stops it, and releases the instance that was held for it. */
  async #open({ kind, of }: TransferSubject, signal: AbortSignal): Promise<ArchiveStream> {
    const { exportOf, hold, packRetained } = this.#deps;
    if (kind === "instance") {
      const held = await hold(of, signal);
      addAbortListener(signal, () => held[Symbol.dispose]());
    }
    signal.throwIfAborted();
    const packOthers = kind === "retained" ? packRetained : this.#deps.pack;
    const archive = kind === "export" ? pack(exportOf(of)) : await packOthers(of, signal);
    addAbortListener(signal, archive.stop);
    return archive;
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
}

function refused(what: string, reason: string): AppError {
  return new AppError("change_refused", { what, reason });
}

function interrupted(): AppError {
  return refused("resume the disk transfer", "the disks must be sent again from the start");
}
