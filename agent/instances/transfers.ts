import { randomUUID } from "node:crypto";
import { dirname } from "node:path";

import { Type, type Static } from "typebox";

import { WorkloadPath } from "#agent/files/workload-path.ts";
import { syncFolder } from "#agent/files/whole-file.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/transport.ts";
import type { SystemUser } from "#agent/supervision/users.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { EXPORT, IMPORT } from "#shared/instances/work.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import { awaitedStep, liveJobs } from "#shared/registry/queries/jobs.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { ARRIVED, pack, type Packing } from "./archive.ts";
import { formed, PlainName, PlainUuid } from "./names.ts";
import { ARRIVING } from "./storage.ts";
import { Unpacking } from "./unpacking.ts";

const METHOD = "instances.disks";
/** Payload size of one response, before base64 encoding. */
const PIECE_BYTES = 512 * 1024;
const ANSWER_MS_MAX = 30_000;
const BEGIN_MS_MAX = ANSWER_MS_MAX / 2;
/** How long this host waits for its registry to catch up before refusing a request. */
const CATCH_UP_MS_MAX = 5000;
/** Attempts per chunk before the whole transfer has to restart. */
const TRIES = 10;
const RETRY_MS = 1000;
/** An outgoing transfer is dropped after this long without a request. */
const IDLE_MS = 60_000;

/** What a host can send: the disks of an instance that is moving or being exported, or an existing export. */
const Wanted = Type.Union([
  Type.Object({ kind: Type.Enum(["move", "instance"]), of: PlainUuid }),
  Type.Object({ kind: Type.Literal("export"), of: PlainName }),
]);
type Wanted = Readonly<Static<typeof Wanted>>;

const Question = Type.Intersect([
  Wanted,
  Type.Object({
    /** Random ID chosen by the receiver to distinguish transfer attempts. */
    transfer: Type.String({ maxLength: 64 }),
    piece: Type.Integer({ minimum: 0 }),
  }),
]);
const question = checkerOf(Question);
const Answer = Type.Object({ data: Type.String(), last: Type.Boolean() });
const answer = checkerOf(Answer);

interface Deps {
  readonly registry: Pick<Registry, "state" | "readBarrier">;
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  /** Returns an instance's directory on this host. */
  readonly folderOf: (uuid: string) => string;
  /** Streams an instance's directory as an archive. May be slow to start. */
  readonly pack: (uuid: string, signal: AbortSignal) => Promise<Packing>;
  /** Returns the directory of the named export. */
  readonly exportOf: (name: string) => string;
  /** Keeps an instance stopped until the result is disposed, so that its disks do not change. */
  readonly hold: (uuid: string, signal: AbortSignal) => Promise<Disposable>;
  /** Returns the user that a system runs as on this host. */
  readonly ownerOf: (system: string) => Promise<SystemUser | null>;
}

interface Arrival {
  /** The target directory, which is recreated. */
  readonly into: string;
  readonly disks: Instance["disks"];
  readonly owner?: SystemUser | null;
  readonly signal: AbortSignal;
  /** Called before each chunk. May throw to abort the download. */
  readonly check?: () => void;
}

/** An archive being sent to another host. */
interface Outgoing {
  readonly transfer: string;
  readonly archive: Promise<Archive>;
  readonly over: AbortController;
  piece: number;
  /** Cached for retries, since a response may be lost or arrive after the receiver's timeout. */
  said: Promise<Piece>;
  isAsked: boolean;
}

interface Archive {
  readonly isWhole: Packing["isWhole"];
  readonly chunks: AsyncIterator<Buffer>;
  /** Releases the instance that was stopped for this archive. */
  readonly end: () => void;
}

type Piece = Static<typeof Answer>;

/** Copies instance disks between hosts as sparse archives, chunk by chunk. */
export class Transfers implements Disposable {
  readonly #deps: Deps;
  readonly #outgoing = new Map<string, Outgoing>();
  #watching: Disposable | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    deps.transport.onRequest(METHOD, (from, body) => this.#serve(from, body));
  }

  /**
   * Fetches a moved instance's disks from its source host. Rejects on failure, on abort, or if the instance is
   * reassigned meanwhile.
   */
  async fetch(
    { uuid, term, source, disks, system }: Pick<Instance, "uuid" | "term" | "source" | "disks" | "system">,
    signal: AbortSignal,
  ): Promise<void> {
    const folder = this.#deps.folderOf(uuid);
    const arrived = await new WorkloadPath(folder)
      .below(ARRIVED)
      .readText()
      .catch(() => "");
    if (source === null || Number(arrived) === term) return;
    const unfinished = `${folder}${ARRIVING}`;
    const check = (): void => {
      if (this.#deps.registry.state.instances.get(uuid)?.term !== term)
        throw new AppError("change_refused", {
          what: "fetch its disks",
          reason: "it has another host by now",
        });
    };
    const owner = await this.#deps.ownerOf(system);
    const arrival = { into: unfinished, disks, owner, signal, check };
    await this.bring({ kind: "move", of: uuid }, source, arrival);
    await new WorkloadPath(unfinished).below(ARRIVED).write(`${term}\n`);
    // Any existing local copy is outdated.
    await WorkloadPath.entry(folder).remove();
    await WorkloadPath.entry(unfinished).moveTo(WorkloadPath.entry(folder));
    await syncFolder(dirname(folder));
  }

  /** Resolves once the whole archive is unpacked and synced to disk. */
  async bring(
    wanted: Wanted,
    source: string,
    { into, disks, owner = null, signal, check }: Arrival,
  ): Promise<void> {
    formed(Wanted, wanted);
    const diskMax = Math.max(0, ...disks.map(({ size }) => size));
    await using archive = await Unpacking.into(into, { diskMax, owner, keepsLinks: true });
    const transfer = randomUUID();
    for (let piece = 0, isLast = false; !isLast; piece += 1) {
      check?.();
      const { data, last } = await this.#ask(source, { ...wanted, transfer, piece }, signal);
      await archive.write(Buffer.from(data, "base64"));
      isLast = last;
    }
    await archive.finish();
  }

  [Symbol.dispose](): void {
    for (const key of this.#outgoing.keys()) this.#drop(key);
    this.#watching?.[Symbol.dispose]();
  }

  async #ask(source: string, body: Static<typeof Question>, signal: AbortSignal): Promise<Piece> {
    const { transport, clock } = this.#deps;
    if (source === transport.self) return this.#serve(source, body);
    for (let tries = 1; ; tries += 1) {
      try {
        const said: unknown = await transport.request(source, "bulk", METHOD, body, {
          timeoutMs: ANSWER_MS_MAX,
          signal,
        });
        if (answer.Check(said)) return said;
        throw new AppError("peer_refused", { peer: source, reason: "it sends disks in an unknown form" });
      } catch (error) {
        const isLost = error instanceof AppError && /^peer_(?:unreachable|timeout)$/.test(error.kind);
        if (!isLost || tries === TRIES) throw error;
        await clock.sleep(RETRY_MS, signal);
      }
    }
  }

  async #serve(from: string, body: unknown): Promise<Piece> {
    if (!question.Check(body)) throw new AppError("bad_request", { field: "body", rule: "is malformed" });
    const { kind, of, transfer, piece } = body;
    // Only the authorized host gets the disks. Its registry may be ahead, so catch up before refusing.
    if (!this.#mayHave(from, body)) await this.#catchUp();
    if (!this.#mayHave(from, body))
      throw new AppError("change_refused", {
        what: "hand over its disks",
        reason: "the registry names another host",
      });
    // Several hosts may read an export concurrently. Other transfers have a single receiver.
    const key = kind === "export" ? transfer : `${kind} ${of}`;
    const known = this.#outgoing.get(key);
    const current = known?.transfer === transfer ? known : piece === 0 ? this.#begin(key, body) : null;
    if (current === null || piece < current.piece || piece > current.piece + 1)
      throw new AppError("change_refused", {
        what: "go on with its disks",
        reason: "they have to be sent anew",
      });
    current.isAsked = true;
    if (piece > current.piece) {
      current.piece = piece;
      current.said = this.#nextOf(current.archive);
    }
    return current.said;
  }

  /** Returns an empty chunk if the archive is slow to start, so that the receiver does not time out. */
  async #nextOf(archive: Promise<Archive>): Promise<Piece> {
    const over = new AbortController();
    const late = this.#deps.clock.sleep(BEGIN_MS_MAX, over.signal).then(() => null);
    const begun = await Promise.race([archive, late]).finally(() => over.abort());
    return begun === null ? { data: "", last: false } : nextOf(begun);
  }

  async #catchUp(): Promise<void> {
    await this.#deps.registry.readBarrier({ timeoutMs: CATCH_UP_MS_MAX }).catch(() => undefined);
  }

  /** Allows only the host that an instance has moved to, or one with a job task to write or read the export. */
  #mayHave(from: string, { kind, of }: Wanted): boolean {
    const { registry, transport } = this.#deps;
    if (kind === "move") {
      const instance = registry.state.instances.get(of);
      return instance?.host === from && instance.source === transport.self;
    }
    const [work, key] = kind === "instance" ? [EXPORT, "uuid"] : [IMPORT, "export"];
    return liveJobs(registry.state).some((job) => {
      const step = awaitedStep(job);
      if (step?.do !== "hosts" || step.work !== work) return false;
      return step.tasks.some(({ peer, params }) => peer === from && params[key] === of);
    });
  }

  #begin(key: string, { kind, of, transfer }: Static<typeof Question>): Outgoing {
    this.#drop(key);
    const over = new AbortController();
    const archive = this.#open({ kind, of }, over.signal);
    archive.catch(() => undefined); // Opening the archive may fail while no request is awaiting it.
    const said = Promise.resolve({ data: "", last: false });
    const outgoing: Outgoing = { transfer, archive, over, piece: -1, said, isAsked: true };
    this.#outgoing.set(key, outgoing);
    this.#watching ??= this.#deps.clock.every(IDLE_MS, () => this.#dropIdle());
    return outgoing;
  }

  async #open({ kind, of }: Wanted, signal: AbortSignal): Promise<Archive> {
    const { exportOf, hold } = this.#deps;
    const held = kind === "instance" ? await hold(of, signal) : null;
    const end = (): void => held?.[Symbol.dispose]();
    if (signal.aborted) end();
    signal.throwIfAborted();
    const packing = async (): Promise<Packing> =>
      kind === "export" ? pack(exportOf(of)) : this.#deps.pack(of, signal);
    const { content, isWhole, stop } = await packing().catch((error: unknown) => {
      end();
      throw error;
    });
    const stopAll = (): void => {
      stop();
      end();
    };
    if (signal.aborted) stopAll();
    signal.addEventListener("abort", stopAll, { once: true });
    return { isWhole, chunks: content[Symbol.asyncIterator]() as AsyncIterator<Buffer>, end };
  }

  #dropIdle(): void {
    for (const [key, outgoing] of this.#outgoing) {
      if (!outgoing.isAsked) this.#drop(key);
      outgoing.isAsked = false;
    }
  }

  #drop(key: string): void {
    this.#outgoing.get(key)?.over.abort();
    this.#outgoing.delete(key);
  }
}

async function nextOf({ isWhole, chunks, end }: Archive): Promise<Piece> {
  const found: Buffer[] = [];
  let bytes = 0;
  while (bytes < PIECE_BYTES) {
    const { done, value } = await chunks.next();
    if (done === true) {
      end();
      if (!(await isWhole)) throw new Error("the disks of an instance cannot be read");
      return { data: Buffer.concat(found).toString("base64"), last: true };
    }
    found.push(value);
    bytes += value.length;
  }
  return { data: Buffer.concat(found).toString("base64"), last: false };
}
