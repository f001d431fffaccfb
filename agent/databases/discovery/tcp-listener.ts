import { createServer, isIPv6, type Server, type Socket } from "node:net";
import { createServer as createTlsServer } from "node:tls";

import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { FairShareLimiter } from "#shared/lib/fair-share-limiter.ts";
import { rateLimitKeyOf } from "#shared/lib/rate-limit-key.ts";

const FIRST_BYTE_MS_MAX = 10_000;
const KEEP_ALIVE_MS = 60_000;
/** The first byte of a TLS handshake. No Redis command or HTTP request starts with it. */
const TLS_HANDSHAKE_BYTE = 0x16;

export interface Certificate {
  readonly certificate: string;
  readonly key: string;
}

interface Deps {
  readonly log: Log;
  /** Handles a connection once the client has sent data. With TLS, receives the decrypted socket. */
  readonly serve: (socket: Socket) => void;
}

interface Options {
  readonly listen: readonly SocketAddress[];
  readonly connectionsMax: number;
  readonly bindFailureMessage: string;
}

/** TCP ports that can be opened and closed at runtime. Each accepts both TLS and plaintext clients. */
export class DiscoveryListener {
  readonly #deps: Deps;
  #options: Options;
  readonly #open = new Map<SocketAddress, Server>();
  readonly #sockets = new Set<Socket>();
  readonly #connectionSlots: FairShareLimiter;
  readonly #tls = createTlsServer({ minVersion: "TLSv1.2", handshakeTimeout: FIRST_BYTE_MS_MAX });
  #hasCertificate = false;
  /** Addresses that failed to bind. Each is logged once, because the conflict is probably permanent. */
  readonly #failed = new Set<SocketAddress>();
  #shouldListen = false;

  constructor(deps: Deps, options: Options) {
    this.#deps = deps;
    this.#options = options;
    this.#connectionSlots = new FairShareLimiter(options.connectionsMax);
    this.#tls.on("secureConnection", (socket) => this.#dispatch(socket));
    this.#tls.on("tlsClientError", (_error, socket) => socket.destroy());
  }

  /** Sets the TLS certificate. TLS clients are disconnected until there is one. */
  secure({ certificate, key }: Certificate): void {
    this.#tls.setSecureContext({ cert: certificate, key, minVersion: "TLSv1.2" });
    this.#hasCertificate = true;
  }

  get addresses(): readonly SocketAddress[] {
    return this.#options.listen.filter((at) => this.#open.has(at));
  }

  /** Binds each configured TCP listen address that is not bound yet. Idempotent. */
  async open(): Promise<void> {
    this.#shouldListen = true;
    for (const at of this.#options.listen)
      if (this.#shouldListen && !this.#open.has(at)) await this.#openOne(at);
  }

  /** Replaces the listen addresses, and closes all connections. */
  async moveTo(listen: readonly SocketAddress[]): Promise<void> {
    const wasOpen = this.#shouldListen;
    this.close();
    this.#failed.clear();
    this.#options = { ...this.#options, listen };
    if (wasOpen) await this.open();
  }

  /** Closes the ports and all connections, so that clients try another host. */
  close(): void {
    this.#shouldListen = false;
    for (const server of this.#open.values()) server.close();
    this.#open.clear();
    for (const socket of this.#sockets) socket.destroy();
  }

  async #openOne(at: SocketAddress): Promise<void> {
    const { log } = this.#deps;
    const server = createServer((socket) => this.#admit(socket));
    try {
      await listenAt(server, at);
    } catch (error) {
      const code = errorCode(error);
      const lacksIPv6 = at.address === "::" && (code === "EAFNOSUPPORT" || code === "EADDRNOTAVAIL");
      if (!lacksIPv6 && !this.#failed.has(at)) {
        const endpoint = `${hostInUrl(at.address)}:${at.port}`;
        const cause = code === "EADDRINUSE" ? "the port is in use by another program" : String(code ?? error);
        log.warn({ listen: endpoint, cause }, this.#options.bindFailureMessage);
      }
      this.#failed.add(at);
      return;
    }
    server.on("error", (err) => log.error({ err, listen: at }, "discovery listener error"));
    if (this.#shouldListen && this.#options.listen.includes(at)) this.#open.set(at, server);
    else server.close();
  }

  #admit(socket: Socket): void {
    const release = this.#connectionSlots.take(rateLimitKeyOf(socket.remoteAddress ?? ""));
    if (release === null) {
      socket.destroy();
      return;
    }
    this.#sockets.add(socket);
    socket.once("close", () => {
      release();
      this.#sockets.delete(socket);
    });
    socket.on("error", () => socket.destroy());
    socket.setNoDelay(true);
    socket.setKeepAlive(true, KEEP_ALIVE_MS);
    const disconnect = (): void => void socket.destroy();
    socket.setTimeout(FIRST_BYTE_MS_MAX, disconnect);
    socket.once("readable", () => {
      const first = socket.read() as Buffer | null;
      // The client closed the connection without sending data.
      if (first === null) return;
      socket.unshift(first);
      socket.setTimeout(0, disconnect);
      if (first[0] !== TLS_HANDSHAKE_BYTE) this.#dispatch(socket);
      else if (this.#hasCertificate) this.#tls.emit("connection", socket);
      else socket.destroy();
    });
  }

  #dispatch(socket: Socket): void {
    socket.on("error", () => socket.destroy());
    this.#deps.serve(socket);
  }
}

function listenAt(server: Server, { address, port }: SocketAddress): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    server.listen({ host: address, port, ipv6Only: isIPv6(address) }, () => {
      server.off("error", reject);
      resolve();
    });
  });
}
