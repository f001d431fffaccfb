import { randomInt } from "node:crypto";
import type { Socket } from "node:net";

import { startStallGuard, type StallGuard } from "#agent/privileged/stall-guard.ts";
import { tryParseJson } from "#shared/lib/json.ts";

/** This byte is invalid in JSON. It resets the guest agent's parser, and precedes its response to a sync. */
const DELIMITER = "\u00FF";
const LINE_CHARS_MAX = 65_536;
const ERROR_CHARS_MAX = 200;
/**
 * Sends the requests $1, and waits at most $3 seconds for a response with $2. Without a connection, a guest agent that is
 * still freezing would block at its response, and never read them. The socket is non-blocking.
 */
const THAW_SCRIPT = String.raw`printf '\377%s\n' "$1" >&3; SECONDS=0
  until grep -qa "$2" <&3 || [ $SECONDS -ge "$3" ]; do sleep 0.2; done`;

interface Response {
  readonly return?: unknown;
  readonly error?: { readonly desc?: unknown } | null;
}

/** The guest agent received a command and responded with an error. */
export class GuestAgentRefusal extends Error {}

/** A connection to qemu-guest-agent ("QEMU Guest Agent Protocol Reference"). Whatever the guest sends is untrusted. */
export class GuestAgent implements Disposable {
  readonly #socket: Socket;
  #unread = "";
  #onResponse: ((response: Response | null) => void) | null = null;

  constructor(socket: Socket) {
    this.#socket = socket;
    socket.setEncoding("latin1").on("data", (text: string) => this.#read(text));
    socket.on("error", () => socket.destroy());
    socket.once("close", () => this.#onResponse?.(null));
  }

  /** Runs a command. A sync precedes it, because the channel may hold late responses to earlier commands. */
  async execute(command: string, timeoutMs: number): Promise<void> {
    const id = randomInt(2 ** 31);
    const { promise, resolve } = Promise.withResolvers<Response | null>();
    this.#onResponse = (response) => {
      if (response === null) resolve(null);
      else if (response.return === id) this.#onResponse = resolve;
    };
    const requests = [{ execute: "guest-sync-delimited", arguments: { id } }, { execute: command }];
    this.#socket.write(DELIMITER + requests.map((one) => `${JSON.stringify(one)}\n`).join(""), "latin1");
    const timer = setTimeout(resolve, this.#socket.destroyed ? 0 : timeoutMs, null);
    const response = await promise;
    clearTimeout(timer);
    if (response === null) throw new Error(`the guest agent did not respond to ${command}`);
    if (response.error === undefined) return;
    const { desc } = response.error ?? {};
    const text = typeof desc === "string" ? desc.slice(0, ERROR_CHARS_MAX).replaceAll(/[^ -~]/g, "?") : "";
    throw new GuestAgentRefusal(`the guest agent refused ${command}: ${text}`);
  }

  /** Has the guest thawed if the agent dies or stalls. The guard shares this connection, because QEMU accepts only one. */
  guardFreeze(timeoutMs: number): StallGuard {
    const id = randomInt(2 ** 31);
    const requests = [{ execute: "guest-fsfreeze-thaw" }, { execute: "guest-sync", arguments: { id } }];
    const lines = requests.map((one) => JSON.stringify(one)).join("\n");
    return startStallGuard(THAW_SCRIPT, [lines, String(id), String(timeoutMs / 1000)], this.#socket);
  }

  [Symbol.dispose](): void {
    this.#socket.destroy();
  }

  #read(text: string): void {
    const lines = (this.#unread + text).split("\n");
    this.#unread = (lines.pop() ?? "").slice(-LINE_CHARS_MAX);
    for (const line of lines) {
      const message = tryParseJson(line.slice(line.lastIndexOf(DELIMITER) + 1));
      if (typeof message === "object" && message !== null) this.#onResponse?.(message);
    }
  }
}
