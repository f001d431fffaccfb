import { randomUUID } from "node:crypto";
import { once } from "node:events";
import type { Duplex } from "node:stream";

import { Type, type Static } from "typebox";

import type { Beat, Clock } from "#agent/ports/clock.ts";
import type { ConsoleKind, ConsoleOutput, Consoles } from "#agent/ports/instances.ts";
import type { Transport } from "#agent/ports/transport.ts";
import { ConsoleInput, ConsoleKindName, ConsolePiece, OpenedConsole } from "#shared/contract/instances.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { formed, PlainUuid } from "./names.ts";

const METHOD = "instances.console";
/** How long a read request waits for console output. */
const WAIT_MS = 15_000;
const ANSWER_MS_MAX = WAIT_MS + 10_000;
/** A console session that receives no request for this long is closed. */
const IDLE_MS = 30_000;
/** Limit on buffered output for a slow client, and on buffered input for a guest that is not reading. */
const KEPT_BYTES_MAX = 512 * 1024;

const Session = { session: Type.String({ maxLength: 64 }) };
const Question = Type.Union([
  Type.Object({
    do: Type.Literal("open"),
    uuid: PlainUuid,
    kind: Type.Union([ConsoleKindName, Type.Literal("output")]),
  }),
  Type.Object({ do: Type.Literal("read"), ...Session, from: Type.Integer({ minimum: 0 }) }),
  Type.Object({ do: Type.Literal("write"), ...Session, ...ConsoleInput.properties }),
  Type.Object({ do: Type.Literal("close"), ...Session }),
]);
type Question = Static<typeof Question>;

/** A connection to a console of an instance on this host. */
class Line {
  /** Identifies the console by instance UUID and console kind. */
  readonly of: string;
  readonly #socket: Duplex;
  /** Console output that the client has not acknowledged yet. */
  #kept = Buffer.alloc(0);
  #before = 0;
  #end: string | null = null;
  #news = Promise.withResolvers<void>();
  isAsked = true;

  constructor(socket: Duplex, { of, isText }: { readonly of: string; readonly isText: boolean }) {
    this.of = of;
    this.#socket = socket;
    socket.on("data", (bytes: Buffer) => {
      this.#kept = Buffer.concat([this.#kept, bytes]);
      // A guest blocks on a full serial port, so old text is dropped. A VNC stream must stay intact and does not block
      // the guest, so it is paused instead.
      if (isText) this.#forget(this.#before + this.#kept.length - KEPT_BYTES_MAX);
      else if (this.#kept.length > KEPT_BYTES_MAX) socket.pause();
      this.#wake();
    });
    socket.on("error", () => socket.destroy());
    socket.once("close", () => this.close("the instance has ended, or has moved to another host"));
  }

  /** Reads console output from an offset. Idempotent, because a response may be lost. */
  async read(from: number, waited: Promise<unknown>): Promise<ConsoleOutput> {
    this.#forget(from);
    this.#socket.resume();
    if (this.#kept.length === 0 && this.#end === null) await Promise.race([this.#news.promise, waited]);
    const piece = this.#kept.subarray(0, KEPT_BYTES_MAX);
    const ended = piece.length === 0 ? this.#end : null;
    return { data: piece.toString("base64"), next: this.#before + piece.length, ended };
  }

  async write(bytes: Buffer, signal: AbortSignal): Promise<void> {
    if (this.#socket.writableLength > KEPT_BYTES_MAX) await once(this.#socket, "drain", { signal });
    if (this.#end === null) this.#socket.write(bytes);
  }

  close(reason: string): void {
    this.#end ??= reason;
    this.#socket.destroy();
    this.#wake();
  }

  #forget(upTo: number): void {
    const count = Math.min(this.#kept.length, Math.max(0, upTo - this.#before));
    this.#kept = this.#kept.subarray(count);
    this.#before += count;
  }

  #wake(): void {
    this.#news.resolve();
    this.#news = Promise.withResolvers();
  }
}

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  /** Rejects if the instance is not running on this host. */
  readonly connect: (uuid: string, kind: ConsoleKind) => Promise<Duplex>;
}

/**
 * Provides access to instance consoles on any host over the mesh. Consoles listen on no port, so the API authorizes all
 * access.
 */
export class MeshConsoles implements Consoles, Disposable {
  readonly #deps: Deps;
  readonly #lines = new Map<string, Line>();
  #watching: Beat | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    deps.transport.onRequest(METHOD, async (_from, body) => this.#answer(formed(Question, body)));
  }

  async open(host: MemberId, uuid: string, kind: ConsoleKind): Promise<string> {
    return formed(OpenedConsole, await this.#ask(host, { do: "open", uuid, kind })).session;
  }

  async read(host: MemberId, session: string, from: number): Promise<ConsoleOutput> {
    return formed(ConsolePiece, await this.#ask(host, { do: "read", session, from }));
  }

  async write(host: MemberId, session: string, data: string): Promise<void> {
    await this.#ask(host, { do: "write", session, data });
  }

  async close(host: MemberId, session: string): Promise<void> {
    await this.#ask(host, { do: "close", session });
  }

  [Symbol.dispose](): void {
    this.#watching?.[Symbol.dispose]();
    for (const line of this.#lines.values()) line.close("the agent of its host stops");
  }

  #ask(host: MemberId, question: Question): Promise<unknown> {
    const { transport } = this.#deps;
    if (host === transport.self) return this.#answer(question);
    return transport.request(host, "bulk", METHOD, question, { timeoutMs: ANSWER_MS_MAX });
  }

  async #answer(question: Question): Promise<ConsoleOutput | Static<typeof OpenedConsole> | null> {
    if (question.do === "open") return { session: await this.#open(question.uuid, question.kind) };
    const line = this.#lines.get(question.session);
    if (line === undefined) throw new AppError("not_found", { what: "that session of a console" });
    line.isAsked = true;
    if (question.do === "close") {
      line.close("it was closed");
      this.#lines.delete(question.session);
      return null;
    }
    const over = new AbortController();
    const waited = this.#deps.clock.sleep(WAIT_MS, over.signal).then(
      () => over.abort(),
      () => undefined,
    );
    try {
      if (question.do === "read") return await line.read(question.from, waited);
      await line.write(Buffer.from(question.data, "base64"), over.signal).catch(() => {
        throw new AppError("overloaded", { what: "the console" });
      });
      return null;
    } finally {
      over.abort();
    }
  }

  /** Opens a console session and closes any earlier one, whose client may have disconnected silently. */
  async #open(uuid: string, kind: ConsoleKind): Promise<string> {
    const socket = await this.#deps.connect(uuid, kind).catch(() => {
      throw new AppError("change_refused", { what: "open its console", reason: "it does not run" });
    });
    const of = `${uuid} ${kind}`;
    for (const line of this.#lines.values()) if (line.of === of) line.close("somebody else has opened it");
    const session = randomUUID();
    this.#lines.set(session, new Line(socket, { of, isText: kind !== "vnc" }));
    this.#watching ??= this.#deps.clock.every(IDLE_MS, () => this.#closeIdle());
    return session;
  }

  #closeIdle(): void {
    for (const [session, line] of this.#lines) {
      if (!line.isAsked) {
        line.close("nobody has asked for it");
        this.#lines.delete(session);
      }
      line.isAsked = false;
    }
    if (this.#lines.size > 0) return;
    this.#watching?.[Symbol.dispose]();
    this.#watching = null;
  }
}
