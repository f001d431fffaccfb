import type { Socket } from "node:net";

import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { checkerOf } from "#shared/lib/checker.ts";

/** Commands need a timeout because QEMU stops responding while its network connections hang. */
const ANSWER_MS_MAX = 10_000;
const LINE_CHARS_MAX = 1024 * 1024;

const said = checkerOf(
  Type.Object({
    id: Type.Optional(Type.Integer()),
    return: Type.Optional(Type.Unknown()),
    error: Type.Optional(Type.Object({ desc: Type.String() })),
    event: Type.Optional(Type.String()),
    data: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  }),
);
/** Pseudo request ID for the greeting that QEMU sends on connect. */
const GREETING = 0;

type Arguments = Readonly<Record<string, unknown>>;

/** QEMU received a command and responded with an error. */
class Refused extends Error {}

/** A QMP connection ("QEMU Machine Protocol Specification"). A monitor socket accepts one at a time. */
export class Monitor implements Disposable {
  readonly #socket: Socket;
  readonly #asked = new Map<number, PromiseWithResolvers<unknown>>();
  #ids = GREETING;
  #unread = "";
  #news = Promise.withResolvers<void>();
  #listener: ((event: string, data: Arguments) => void) | null = null;

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding("utf8").on("data", (text: string) => this.#read(text));
    socket.on("error", () => socket.destroy());
    socket.once("close", () => {
      for (const { reject } of this.#asked.values()) reject(new Error("QEMU has ended"));
      this.#news.resolve();
    });
  }

  static async open(socket: Socket): Promise<Monitor> {
    const monitor = new Monitor(socket);
    try {
      await monitor.#answer(GREETING, "a call");
      await monitor.tell("qmp_capabilities", { enable: ["oob"] });
      return monitor;
    } catch (error) {
      monitor[Symbol.dispose]();
      throw error;
    }
  }

  onEvent(listener: (event: string, data: Arguments) => void): void {
    this.#listener = listener;
  }

  async tell(command: string, given: Arguments = {}): Promise<void> {
    await this.#send("execute", command, given);
  }

  /** Runs a command and ignores an error response, for changes that may already be in effect. */
  async tellAnyway(command: string, given: Arguments = {}): Promise<void> {
    await this.tell(command, given).catch((error: unknown) => {
      if (!(error instanceof Refused)) throw error;
    });
  }

  async ask<S extends TSchema>(command: string, form: S, given: Arguments = {}): Promise<Static<S>> {
    const answer = await this.#send("execute", command, given);
    if (Value.Check(form, answer)) return answer;
    throw new Error(`QEMU answers ${command} in an unknown form`);
  }

  /** Forcibly closes QEMU's connections to other hosts, even while it is blocked on one. */
  async yank(): Promise<void> {
    const all = await this.#send("exec-oob", "query-yank", {});
    const instances = (all as readonly { readonly type: string }[]).filter(({ type }) => type !== "chardev");
    // A connection may have closed since it was listed.
    for (const one of instances)
      await this.#send("exec-oob", "yank", { instances: [one] }).catch(() => undefined);
  }

  /** Calls `check` periodically and after each QEMU event, until it returns a non-null value. */
  async until<T>(look: () => Promise<T | null>, everyMs: number): Promise<T> {
    for (;;) {
      const news = Promise.withResolvers<void>();
      this.#news = news;
      const found = await look();
      if (found !== null) return found;
      const timer = setTimeout(news.resolve, everyMs);
      await news.promise;
      clearTimeout(timer);
    }
  }

  [Symbol.dispose](): void {
    this.#socket.destroy();
  }

  #send(how: "execute" | "exec-oob", command: string, given: Arguments): Promise<unknown> {
    if (this.#socket.destroyed) return Promise.reject(new Error("QEMU has ended"));
    this.#ids += 1;
    this.#socket.write(`${JSON.stringify({ [how]: command, arguments: given, id: this.#ids })}\n`);
    return this.#answer(this.#ids, command);
  }

  async #answer(id: number, what: string): Promise<unknown> {
    const answer = Promise.withResolvers<unknown>();
    this.#asked.set(id, answer);
    const timer = setTimeout(() => answer.reject(new Error(`QEMU does not answer ${what}`)), ANSWER_MS_MAX);
    try {
      return await answer.promise;
    } finally {
      clearTimeout(timer);
      this.#asked.delete(id);
    }
  }

  #read(text: string): void {
    const lines = (this.#unread + text).split("\n");
    this.#unread = lines.pop() ?? "";
    if (this.#unread.length > LINE_CHARS_MAX) this.#socket.destroy();
    for (const line of lines) {
      const message = parsed(line);
      if (!said.Check(message)) return void this.#socket.destroy();
      if (message.event !== undefined) {
        this.#news.resolve();
        this.#listener?.(message.event, message.data ?? {});
      }
      const asked = this.#asked.get("QMP" in message ? GREETING : (message.id ?? -1));
      if (message.error === undefined) asked?.resolve(message.return);
      else asked?.reject(new Refused(message.error.desc));
    }
  }
}

function parsed(line: string): unknown {
  try {
    return JSON.parse(line);
  } catch {
    return null;
  }
}
