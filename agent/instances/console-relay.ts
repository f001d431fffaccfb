import { randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import type { Duplex } from "node:stream";

import { Type, type Static } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import { raceTimeout, startTimer } from "#agent/lib/timeouts.ts";
import type { IntervalTimer, Clock } from "#agent/ports/clock.ts";
import {
  isVolumeTransfer,
  VOLUME_TRANSFER_KINDS,
  type AttachedCommand,
  type ConsoleKind,
  type ConsoleOutput,
  type Consoles,
} from "#agent/ports/instances.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { ConsoleKindName, ConsolePiece, ExecRequest, OpenedConsole } from "#shared/contract/instances.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { parseOrBadRequest, PlainUuid } from "./path-component-validation.ts";

const LONG_POLL_MS = 15_000;
const REQUEST_TIMEOUT_MS = LONG_POLL_MS + 10_000;
/** A console session that receives no request for this long is closed. */
const IDLE_MS = 30_000;
/** Limit on buffered output for a slow client, and on buffered input for a guest that is not reading. */
const BUFFER_BYTES_MAX = 512 * 1024;

/** Limit on a host's open sessions, since any number of commands may run in one container. */
const SESSIONS_MAX = 256;

const Session = { session: Type.String({ maxLength: 64 }) };
const ConsoleRequest = Type.Union([
  Type.Object({
    do: Type.Literal("open"),
    uuid: PlainUuid,
    kind: Type.Union([ConsoleKindName, Type.Enum(["output", "exec", ...VOLUME_TRANSFER_KINDS])]),
    attached: Type.Optional(ExecRequest),
  }),
  Type.Object({ do: Type.Literal("read"), ...Session, from: Type.Integer({ minimum: 0 }) }),
  Type.Object({ do: Type.Literal("write"), ...Session, data: Type.String() }),
  Type.Object({ do: Type.Literal("close"), ...Session }),
]);
type ConsoleRequest = Static<typeof ConsoleRequest>;
/** Mesh RPC for instance consoles. The response depends on the operation, so each caller validates its own. */
const CONSOLE = defineRpc("instances.console", "bulk", { request: ConsoleRequest });

class ConsoleConnection {
  /** Identifies the console by instance UUID and console kind. */
  readonly of: string;
  readonly #socket: Duplex;
  /** Console output that the client has not acknowledged yet. */
  #buffer = Buffer.alloc(0);
  #bufferOffset = 0;
  #closeReason: string | null = null;
  #changed = Promise.withResolvers<void>();
  isActive = true;

  constructor(socket: Duplex, { of, isText }: { readonly of: string; readonly isText: boolean }) {
    this.of = of;
    this.#socket = socket;
    socket.on("data", (bytes: Buffer) => {
      this.#buffer = Buffer.concat([this.#buffer, bytes]);
      // A guest blocks on a full serial port, so old text is dropped. A VNC stream and a command's output must stay
      // intact and do not block the guest, so they are paused instead.
      if (isText) this.#discard(this.#bufferOffset + this.#buffer.length - BUFFER_BYTES_MAX);
      else if (this.#buffer.length > BUFFER_BYTES_MAX) socket.pause();
      this.#wake();
    });
    socket.on("error", () => socket.destroy());
    socket.once("close", () => this.close("the instance stopped or moved to another host"));
  }

  /** Reads console output from an offset. Idempotent, because a response may be lost. */
  async read(from: number, clock: Clock): Promise<ConsoleOutput> {
    this.#discard(from);
    this.#socket.resume();
    if (this.#buffer.length === 0 && this.#closeReason === null)
      await raceTimeout(clock, LONG_POLL_MS, this.#changed.promise);
    const chunk = this.#buffer.subarray(0, BUFFER_BYTES_MAX);
    const ended = chunk.length === 0 ? this.#closeReason : null;
    return { data: chunk.toString("base64"), next: this.#bufferOffset + chunk.length, ended };
  }

  async write(bytes: Buffer, signal: AbortSignal): Promise<void> {
    if (this.#socket.writableLength > BUFFER_BYTES_MAX) await once(this.#socket, "drain", { signal });
    if (this.#closeReason === null) this.#socket.write(bytes);
  }

  close(reason: string): void {
    this.#closeReason ??= reason;
    this.#socket.destroy();
    this.#wake();
  }

  #discard(upTo: number): void {
    const count = Math.min(this.#buffer.length, Math.max(0, upTo - this.#bufferOffset));
    this.#buffer = this.#buffer.subarray(count);
    this.#bufferOffset += count;
  }

  #wake(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }
}

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly clock: Clock;
  /** Connects to an instance's console. Rejects if the instance is not running on this host. */
  readonly connect: (uuid: string, kind: ConsoleKind, attached?: AttachedCommand) => Promise<Duplex>;
}

/** Relays instance consoles over the mesh. Consoles listen on no port, so the API authorizes all access. */
export class MeshConsoles implements Consoles, Disposable {
  readonly #deps: Deps;
  readonly #connections = new Map<string, ConsoleConnection>();
  #idleTimer: IntervalTimer | null = null;

  constructor(deps: Deps) {
    this.#deps = deps;
    CONSOLE.handle(deps.transport, (request) => this.#handleRequest(request));
  }

  async open(host: MemberId, uuid: string, kind: ConsoleKind, attached?: AttachedCommand): Promise<string> {
    const more = attached && { attached: { ...attached, command: [...attached.command] } };
    const opened = await this.#sendRequest(host, { do: "open", uuid, kind, ...more });
    return parseOrBadRequest(OpenedConsole, opened).session;
  }

  async read(host: MemberId, session: string, from: number): Promise<ConsoleOutput> {
    return parseOrBadRequest(ConsolePiece, await this.#sendRequest(host, { do: "read", session, from }));
  }

  async write(host: MemberId, session: string, data: string): Promise<void> {
    await this.#sendRequest(host, { do: "write", session, data });
  }

  async close(host: MemberId, session: string): Promise<void> {
    await this.#sendRequest(host, { do: "close", session });
  }

  [Symbol.dispose](): void {
    this.#idleTimer?.[Symbol.dispose]();
    for (const connection of this.#connections.values())
      connection.close("the agent on the instance's host is shutting down");
  }

  #sendRequest(host: MemberId, request: ConsoleRequest): Promise<unknown> {
    const { transport } = this.#deps;
    if (host === transport.self) return this.#handleRequest(request);
    return CONSOLE.call(transport, host, request, { timeoutMs: REQUEST_TIMEOUT_MS });
  }

  async #handleRequest(
    request: ConsoleRequest,
  ): Promise<ConsoleOutput | Static<typeof OpenedConsole> | null> {
    if (request.do === "open")
      return { session: await this.#open(request.uuid, request.kind, request.attached) };
    const connection = this.#connections.get(request.session);
    if (connection === undefined) throw new AppError("not_found", { what: "the console session" });
    connection.isActive = true;
    if (request.do === "close") {
      connection.close("the console session was closed");
      this.#connections.delete(request.session);
      return null;
    }
    const { clock } = this.#deps;
    if (request.do === "read") return connection.read(request.from, clock);
    const controller = new AbortController();
    using _timer = startTimer(clock, LONG_POLL_MS, () => controller.abort());
    await connection.write(Buffer.from(request.data, "base64"), controller.signal).catch(() => {
      throw new AppError("overloaded", { what: "the console" });
    });
    return null;
  }

  /** Opens a console session and closes any earlier one, whose client may have disconnected silently. */
  async #open(uuid: string, kind: ConsoleKind, attached?: AttachedCommand): Promise<string> {
    if (this.#connections.size >= SESSIONS_MAX) throw new AppError("overloaded", { what: "the console" });
    const socket = await this.#deps.connect(uuid, kind, attached).catch((error: unknown) => {
      if (error instanceof AppError) throw error;
      throw new AppError("change_refused", {
        what: kind === "exec" ? "run the command" : "open the console",
        reason: `the instance is not running${kind === "exec" ? ", or was started before version 0.4.0" : ""}`,
      });
    });
    const of = `${uuid} ${kind}`;
    for (const connection of this.#connections.values())
      if (connection.of === of && kind !== "exec" && !isVolumeTransfer(kind))
        connection.close("another client opened the console");
    // The API admits a deployer to a session by the instance that its ID names.
    const session =
      attached === undefined ? randomUUID() : `${uuid}_${randomBytes(16).toString("base64url")}`;
    const isText = kind === "serial" || kind === "output";
    this.#connections.set(session, new ConsoleConnection(socket, { of, isText }));
    this.#idleTimer ??= this.#deps.clock.every(IDLE_MS, () => this.#closeIdle());
    return session;
  }

  #closeIdle(): void {
    for (const [session, connection] of this.#connections) {
      if (!connection.isActive) {
        connection.close("the console session timed out");
        this.#connections.delete(session);
      }
      connection.isActive = false;
    }
    if (this.#connections.size > 0) return;
    this.#idleTimer?.[Symbol.dispose]();
    this.#idleTimer = null;
  }
}
