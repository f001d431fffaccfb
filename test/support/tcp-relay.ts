import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";

/** Bytes under way in one direction of a connection, like a TCP window. */
const WINDOW_BYTES = 16 * 2 ** 20;

/** Forwards TCP connections to a port on 127.0.0.1, and can delay, break or silence them. */
export class TcpRelay implements Disposable {
  readonly #server = createServer({ noDelay: true });
  /** Both sockets of each connection so far, oldest first. */
  readonly connections: (readonly Socket[])[] = [];

  static async start(port: number, roundTripMs = 0): Promise<TcpRelay> {
    const relay = new TcpRelay();
    relay.#server.on("connection", (near) => {
      const far = connect({ host: "127.0.0.1", port, noDelay: true });
      relay.connections.push([near, far]);
      forward(near, far, roundTripMs / 2);
      forward(far, near, roundTripMs / 2);
    });
    await once(relay.#server.listen(0, "127.0.0.1"), "listening");
    return relay;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  breakAll(): void {
    for (const socket of this.connections.flat()) socket.destroy();
  }

  /** Discards all further data of the newest connection, without closing it. */
  silenceNewest(): void {
    for (const socket of this.connections.at(-1) ?? []) socket.removeAllListeners("data");
  }

  [Symbol.dispose](): void {
    this.#server.close();
    this.breakAll();
  }
}

function forward(from: Socket, to: Socket, delayMs: number): void {
  let bytes = 0;
  from.on("data", (chunk: Buffer) => {
    bytes += chunk.length;
    if (bytes > WINDOW_BYTES) from.pause();
    const written = (): void => {
      bytes -= chunk.length;
      if (bytes <= WINDOW_BYTES) from.resume();
    };
    setTimeout(() => to.write(chunk, written), delayMs);
  });
  from.on("error", () => undefined).on("close", () => setTimeout(() => to.end(), delayMs));
}
