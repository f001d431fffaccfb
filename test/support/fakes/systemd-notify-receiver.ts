import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface, type Interface } from "node:readline";

const PROGRAM = new URL("service-manager.py", import.meta.url).pathname;

/** The lines of one `sd_notify` message. */
type Message = readonly string[];

/** Receives a service's `sd_notify` messages on a datagram socket, in place of systemd. */
export class NotifyReceiver implements AsyncDisposable {
  /** The path to pass as `NOTIFY_SOCKET`. */
  readonly socket: string;
  readonly #dir: string;
  readonly #process: ChildProcess;
  readonly #lines: Interface;
  readonly #received: Message[] = [];
  #read = 0;

  private constructor(dir: string) {
    this.#dir = dir;
    this.socket = join(dir, "notify.sock");
    this.#process = spawn("python3", [PROGRAM, this.socket], { stdio: ["ignore", "pipe", "inherit"] });
    if (this.#process.stdout === null) throw new Error("the receiver has no output");
    this.#lines = createInterface(this.#process.stdout);
  }

  static async start(): Promise<NotifyReceiver> {
    const receiver = new NotifyReceiver(await mkdtemp(join(tmpdir(), "muster-notify-")));
    await once(receiver.#lines, "line"); // The first line signals that the socket exists.
    receiver.#lines.on("line", (line) => {
      receiver.#received.push((JSON.parse(line) as { lines: string[] }).lines);
    });
    return receiver;
  }

  /** All notifications received so far, excluding barriers. */
  get messages(): readonly Message[] {
    return this.#received.filter((message) => !isBarrier(message));
  }

  /** Waits for the next unread notification and returns it. */
  async next(): Promise<Message> {
    for (;;) {
      while (this.#received.length <= this.#read) await once(this.#lines, "line");
      const message = this.#received[this.#read] as Message;
      this.#read += 1;
      if (!isBarrier(message)) return message;
    }
  }

  /** Waits until no sender is blocked, then stops reading so that later senders block. */
  async freeze(): Promise<void> {
    while (!isBarrier(this.#received.at(-1) ?? [])) await once(this.#lines, "line");
    this.#process.kill("SIGSTOP");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const ended = once(this.#process, "exit");
    this.#process.kill("SIGKILL");
    await ended;
    await rm(this.#dir, { recursive: true });
  }
}

/** `systemd-notify` sends a barrier after each message and waits until it is read. */
function isBarrier(message: Message): boolean {
  return message.includes("BARRIER=1");
}
