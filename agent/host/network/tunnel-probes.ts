import { randomBytes } from "node:crypto";
import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";

import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";

/** At each host's gateway address, which only the tunnel leads to. */
const PORT = 9446;
const [REQUEST, REPLY] = [1, 2];
const ID_BYTES = 8;
/** The IPv4 and UDP headers. */
const HEADER_BYTES = 28;
const ATTEMPTS = 3;
const ATTEMPT_MS = 700;

/** Sends datagrams of a given size through the tunnel, and echoes those of other hosts. */
export class TunnelProbes implements Disposable {
  readonly #clock: Clock;
  readonly #awaited = new Map<string, () => void>();
  #bound: { readonly socket: Socket; readonly address: string } | null = null;

  constructor({ clock }: { readonly clock: Clock }) {
    this.#clock = clock;
  }

  /** Listens at this host's gateway address. Idempotent. */
  async listen(address: string): Promise<void> {
    if (this.#bound?.address === address) return;
    this[Symbol.dispose]();
    const socket = createSocket("udp4").unref();
    socket.on("message", (message, from) => {
      if (message[0] === REQUEST) socket.send(message.fill(REPLY, 0, 1), from.port, from.address, () => {});
      else this.#awaited.get(message.toString("hex", 1, 1 + ID_BYTES))?.();
    });
    await once(socket.bind(PORT, address), "listening").catch((error: unknown) => {
      socket.close();
      throw error;
    });
    this.#bound = { socket: socket.on("error", () => {}), address };
  }

  /** Whether a packet of `bytes` gets to a host's gateway address, and back. */
  async passes(gateway: string, bytes: number): Promise<boolean> {
    const [id, message] = [randomBytes(ID_BYTES), Buffer.alloc(bytes - HEADER_BYTES, REQUEST)];
    id.copy(message, 1);
    const { promise, resolve } = Promise.withResolvers<boolean>();
    this.#awaited.set(id.toString("hex"), () => resolve(true));
    try {
      for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
        this.#bound?.socket.send(message, PORT, gateway, () => {});
        if (await raceTimeout(this.#clock, ATTEMPT_MS, promise, () => false)) return true;
      }
      return false;
    } finally {
      this.#awaited.delete(id.toString("hex"));
    }
  }

  [Symbol.dispose](): void {
    this.#bound?.socket.close();
    this.#bound = null;
  }
}
