import { createServer, type Server } from "node:net";

/**
 * A process reserves a subnet by listening on its last address, on a port that neither `freePort` nor an agent
 * allocates.
 */
const LOCK_ENDPOINT = { host: 255, port: 14_999 };

/** A loopback subnet reserved for one fleet, even when several test files or checkouts run at once. */
export class LoopbackSubnet implements Disposable {
  readonly #prefix: string;
  readonly #owner: Server;

  private constructor(prefix: string, owner: Server) {
    this.#prefix = prefix;
    this.#owner = owner;
  }

  static async reserve(): Promise<LoopbackSubnet> {
    for (;;) {
      const any = (): number => 2 + Math.floor(Math.random() * 250);
      const prefix = `127.${any()}.${any()}`;
      const owner = await listenAt(`${prefix}.${LOCK_ENDPOINT.host}`);
      if (owner !== null) return new LoopbackSubnet(prefix, owner);
    }
  }

  /** Reserves `127.1.NUMBER`, which `reserve` never returns. */
  static async reserveFixed(number: number): Promise<LoopbackSubnet> {
    const prefix = `127.1.${number}`;
    const owner = await listenAt(`${prefix}.${LOCK_ENDPOINT.host}`);
    if (owner === null) throw new Error(`another test uses the subnet ${prefix}`);
    return new LoopbackSubnet(prefix, owner);
  }

  /** Returns the subnet's address for a host number from 1 to 254. */
  address(host: number): string {
    return `${this.#prefix}.${host}`;
  }

  [Symbol.dispose](): void {
    this.#owner.close();
  }
}

/** Listens on the subnet's lock port. Returns null if it is already in use. */
function listenAt(host: string): Promise<Server | null> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once("error", (error: NodeJS.ErrnoException) =>
      error.code === "EADDRINUSE" ? resolve(null) : reject(error),
    );
    server.listen({ host, port: LOCK_ENDPOINT.port }, () => resolve(server.unref()));
  });
}
