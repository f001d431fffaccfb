import type { Socket } from "node:net";

import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { tryParseJson } from "#shared/lib/json.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";

/** Commands need a timeout because QEMU stops responding while its network connections hang. */
const RESPONSE_TIMEOUT_MS = 10_000;
const LINE_CHARS_MAX = 1024 * 1024;

const messageChecker = lazyValidator(
  Type.Object({
    QMP: Type.Optional(
      Type.Object({ version: Type.Object({ qemu: Type.Object({ major: Type.Integer() }) }) }),
    ),
    id: Type.Optional(Type.Integer()),
    return: Type.Optional(Type.Unknown()),
    error: Type.Optional(Type.Object({ desc: Type.String() })),
    event: Type.Optional(Type.String()),
    data: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  }),
);
/** Pseudo request ID for the greeting that QEMU sends on connect. */
const GREETING_ID = 0;

type Arguments = Readonly<Record<string, unknown>>;

/** QEMU received a command and responded with an error. */
class QmpCommandError extends Error {}

/** A QMP connection ("QEMU Machine Protocol Specification"). A monitor socket accepts one at a time. */
export class QmpClient implements Disposable {
  readonly #socket: Socket;
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  #lastId = GREETING_ID;
  #major = 0;
  #unread = "";
  #nextEvent = Promise.withResolvers<void>();
  #listener: ((event: string, data: Arguments) => void) | null = null;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding("utf8").on("data", (text: string) => this.#read(text));
    socket.on("error", () => socket.destroy());
    socket.once("close", () => {
      for (const { reject } of this.#pending.values()) reject(new Error("QEMU has exited"));
      this.#nextEvent.resolve();
    });
  }

  static async open(socket: Socket): Promise<QmpClient> {
    const monitor = new QmpClient(socket);
    try {
      await monitor.#waitForResponse(GREETING_ID, "a new monitor connection");
      await monitor.execute("qmp_capabilities", { enable: ["oob"] });
      return monitor;
    } catch (error) {
      monitor[Symbol.dispose]();
      throw error;
    }
  }

  /** The major version of the running QEMU, which may be older than the installed one. */
  get major(): number {
    return this.#major;
  }

  get isOpen(): boolean {
    return !this.#socket.destroyed;
  }

  onEvent(listener: (event: string, data: Arguments) => void): void {
    this.#listener = listener;
  }

  async execute(command: string, args: Arguments = {}): Promise<void> {
    await this.#send("execute", command, args);
  }

  /** Runs a QMP command and ignores an error response, for changes that may already be in effect. */
  async tryExecute(command: string, args: Arguments = {}): Promise<void> {
    await this.execute(command, args).catch((error: unknown) => {
      if (!(error instanceof QmpCommandError)) throw error;
    });
  }

  async query<S extends TSchema>(command: string, schema: S, args: Arguments = {}): Promise<Static<S>> {
    const response = await this.#send("execute", command, args);
    if (Value.Check(schema, response)) return response;
    throw new Error(`QEMU sent an unexpected response to ${command}`);
  }

  /** Forcibly closes QEMU's connections to other hosts, even while it is blocked on one. */
  async yank(): Promise<void> {
    const all = await this.#send("exec-oob", "query-yank", {});
    const instances = (all as readonly { readonly type: string }[]).filter(({ type }) => type !== "chardev");
    // One of QEMU's network connections may have closed since it was listed.
    for (const one of instances)
      await this.#send("exec-oob", "yank", { instances: [one] }).catch(() => undefined);
  }

  /** Calls `check` periodically and after each QEMU event, until it returns a non-null value. */
  async pollUntil<T>(check: () => Promise<T | null>, everyMs: number): Promise<T> {
    for (;;) {
      const nextEvent = Promise.withResolvers<void>();
      this.#nextEvent = nextEvent;
      const found = await check();
      if (found !== null) return found;
      const timer = setTimeout(nextEvent.resolve, everyMs);
      await nextEvent.promise;
      clearTimeout(timer);
    }
  }

  [Symbol.dispose](): void {
    this.#socket.destroy();
  }

  #send(mode: "execute" | "exec-oob", command: string, args: Arguments): Promise<unknown> {
    if (this.#socket.destroyed) return Promise.reject(new Error("QEMU has exited"));
    this.#lastId += 1;
    this.#socket.write(`${JSON.stringify({ [mode]: command, arguments: args, id: this.#lastId })}\n`);
    return this.#waitForResponse(this.#lastId, command);
  }

  async #waitForResponse(id: number, what: string): Promise<unknown> {
    const response = Promise.withResolvers<unknown>();
    this.#pending.set(id, response);
    const timer = setTimeout(
      () => response.reject(new Error(`QEMU did not respond to ${what}`)),
      RESPONSE_TIMEOUT_MS,
    );
    try {
      return await response.promise;
    } finally {
      clearTimeout(timer);
      this.#pending.delete(id);
    }
  }

  #read(text: string): void {
    const lines = (this.#unread + text).split("\n");
    this.#unread = lines.pop() ?? "";
    if (this.#unread.length > LINE_CHARS_MAX) this.#socket.destroy();
    for (const line of lines) {
      const message = tryParseJson(line);
      if (!messageChecker.Check(message)) return void this.#socket.destroy();
      if (message.event !== undefined) {
        this.#nextEvent.resolve();
        this.#listener?.(message.event, message.data ?? {});
      }
      if (message.QMP !== undefined) this.#major = message.QMP.version.qemu.major;
      const pending = this.#pending.get(message.QMP === undefined ? (message.id ?? -1) : GREETING_ID);
      if (message.error === undefined) pending?.resolve(message.return);
      else pending?.reject(new QmpCommandError(message.error.desc));
    }
  }
}
