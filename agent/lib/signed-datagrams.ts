import { createHmac, timingSafeEqual } from "node:crypto";
import { createSocket, type Socket } from "node:dgram";

import type { SocketAddress } from "#agent/ports/listen-address.ts";

const TAG_BYTES = 32;

/** The listen addresses of a client. */
export const ANY_PORT: readonly SocketAddress[] = [
  { address: "0.0.0.0", port: 0 },
  { address: "::", port: 0 },
];

interface Handlers<Message> {
  readonly onMessage: (message: Message, reply: (message: Message) => void) => void;
  readonly onListenError?: (error: Error) => void;
}

/**
 * JSON messages over UDP, each behind its HMAC-SHA-256. Others are dropped unread and get no reply, so only holders of the
 * key are trusted and their messages are not validated. Messages may be lost, delayed or replayed.
 */
export class SignedDatagrams<Message> {
  readonly #handlers: Handlers<Message>;
  /** By address and port. */
  readonly #sockets = new Map<string, { readonly socket: Socket; readonly isIPv6: boolean }>();
  #key: Buffer | null = null;

  constructor(handlers: Handlers<Message>) {
    this.#handlers = handlers;
  }

  /**
   * Listens on exactly these addresses, including any that failed before. Idempotent.
   *
   * @param key In base64. Without one, nothing is sent or received.
   */
  configure(listen: readonly SocketAddress[], key: string | null): void {
    this.#key = key === null ? null : Buffer.from(key, "base64");
    const desired = new Map(listen.map((one) => [`${one.address} ${one.port}`, one]));
    for (const name of this.#sockets.keys()) if (!desired.has(name)) this.#close(name);
    for (const [name, address] of desired) if (!this.#sockets.has(name)) this.#open(name, address);
  }

  /** Sends from every socket of the address's family, since only some may have a route. */
  send(message: Message, { address, port }: SocketAddress): void {
    for (const { socket, isIPv6 } of this.#sockets.values())
      if (isIPv6 === address.includes(":")) this.#sendFrom(socket, message, { address, port });
  }

  #sendFrom(socket: Socket, message: Message, { address, port }: SocketAddress): void {
    const key = this.#key;
    const body = Buffer.from(JSON.stringify(message));
    try {
      if (key !== null) socket.send([tagOf(key, body), body], port, address, () => {});
    } catch {
      // The socket has closed, or the port is 0.
    }
  }

  #open(name: string, { address, port }: SocketAddress): void {
    const isIPv6 = address.includes(":");
    // Multicast discovery has a socket on the same port.
    const socket = createSocket({ type: isIPv6 ? "udp6" : "udp4", ipv6Only: isIPv6, reuseAddr: port !== 0 });
    this.#sockets.set(name, { socket, isIPv6 });
    socket.on("error", (error) => {
      if (this.#sockets.get(name)?.socket === socket) this.#close(name);
      // Hosts without IPv6 have the wildcard in their default settings.
      if (address !== "::") this.#handlers.onListenError?.(error);
    });
    socket.on("message", (bytes, sender) => {
      const [tag, body] = [bytes.subarray(0, TAG_BYTES), bytes.subarray(TAG_BYTES)];
      if (body.length === 0 || this.#key === null || !timingSafeEqual(tag, tagOf(this.#key, body))) return;
      const message = JSON.parse(body.toString()) as Message;
      this.#handlers.onMessage(message, (response) => this.#sendFrom(socket, response, sender));
    });
    socket.bind(port, address);
  }

  #close(name: string): void {
    this.#sockets.get(name)?.socket.close();
    this.#sockets.delete(name);
  }
}

function tagOf(key: Buffer, body: Buffer): Buffer {
  return createHmac("sha256", key).update(body).digest();
}
