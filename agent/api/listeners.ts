import {
  createServer as createHttpServer,
  type IncomingMessage,
  type RequestListener,
  type Server,
  type ServerResponse,
} from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { isIP, isIPv4, isIPv6, type AddressInfo } from "node:net";
import { Server as TlsServer } from "node:tls";

import { fairlyScheduled } from "#agent/admission/http-requests.ts";
import { isLoopback, markUnixConnection } from "#agent/api/callers.ts";
import type { TlsIdentity } from "#agent/api/certificate.ts";
import { OpenSockets } from "#agent/api/open-sockets.ts";
import type { RestApi } from "#agent/api/rest-api.ts";
import { listenOnUnixSocket } from "#agent/api/unix-socket.ts";
import { answerUnreadable } from "#agent/api/unreadable.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ApiListener } from "#agent/ports/listen.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/error-code.ts";
import { HTTP_CONNECTIONS_MAX, HTTP_HEADER_BYTES_MAX } from "#shared/lib/limits.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";

interface Deps {
  readonly app: Pick<RestApi, "ready" | "routing" | "close">;
  readonly clock: Clock;
  readonly log: Log;
}

export interface ListenerOptions {
  readonly listen: readonly ApiListener[];
  /** Needed for https only. */
  readonly tls: TlsIdentity | null;
  /** Addresses of this host, to tell where a wildcard can be reached. Without any, loopback is told. */
  readonly hostAddresses: () => readonly string[];
}

/** Longest a request may take to arrive, its headers included. Milliseconds. */
const REQUEST_MS_MAX = 30_000;
const HEADERS_MS_MAX = 10_000;
/** How often those limits are enforced: each time wakes up an agent with nothing to do. Milliseconds. */
const CHECK_MS = 10_000;
/** A connection without a request is closed after this long. Milliseconds. */
const KEEP_ALIVE_MS = 75_000;
const READABLE =
  "plain HTTP beyond this host: passwords can be read on the way; listen with https:// or on a loopback address";
/** A connection on which nothing moves is closed after this long, whatever it waits for: longer than any read may wait. Milliseconds. */
const IDLE_MS_MAX = 15 * 60_000;
/** Longest a caller waits for the agent's next life. Milliseconds. */
const NEXT_MS_MAX = 20_000;

interface Listening {
  readonly server: Server;
  readonly sockets: OpenSockets;
  readonly listen: ApiListener;
}

/**
 * Every port and socket of the REST API; all of them serve the same app. When the agent starts anew they stay open (`hold`, `handOn`, and
 * `start` of the next life's listeners), so that callers notice a pause and nothing else.
 */
export class Listeners {
  readonly #deps: Deps;
  readonly #options: ListenerOptions;
  readonly #servers: Listening[] = [];
  readonly #files: AsyncDisposable[] = [];
  /** In places that are emptied: V8 would keep what was ever in the Set until a full collection (agent/registry/writes/pending-commands.ts). */
  readonly #open = new Set<{ response: ServerResponse | null }>();
  readonly #onRequest: RequestListener;
  #closing = false;
  /** Those of the next life, once callers wait for them. */
  #next: PromiseWithResolvers<Listeners> | null = null;

  constructor(deps: Deps, options: ListenerOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#onRequest = fairlyScheduled(deps.clock, this.#answer);
  }

  /**
   * Opens all or none, or takes over what a former life with the same options has handed on. Throws an Error that names the listener
   * that could not be opened.
   */
  async start(former: Listeners | null = null): Promise<void> {
    await this.#deps.app.ready();
    if (former !== null) {
      this.#takeOver(former);
      return;
    }
    for (const listen of this.#options.listen) {
      try {
        await this.#openOne(listen);
      } catch (error) {
        await this.close(0);
        throw new Error(`cannot listen on ${describe(listen)}: ${messageOf(error)}`, { cause: error });
      }
    }
    this.#deps.log.info({ urls: this.urls, sockets: this.sockets }, "api listens");
    const readable = this.#options.listen.filter(isReadable).map(describe);
    if (readable.length > 0) this.#deps.log.warn({ listen: readable }, READABLE);
  }

  /** Where the API answers, real ports and addresses filled in: `https://10.0.0.1:9443`. Unix sockets are not URLs. */
  get urls(): readonly string[] {
    const outside = this.#urls((family) => {
      return this.#options.hostAddresses().filter((address) => isIP(address) === family);
    });
    return outside.length > 0 ? outside : this.#urls((family) => [family === 4 ? "127.0.0.1" : "::1"]);
  }

  /** `addressesOf`: what a wildcard of that family stands for. */
  #urls(addressesOf: (family: 4 | 6) => readonly string[]): readonly string[] {
    return this.#servers.flatMap(({ server, listen }) => {
      if (listen.type === "unix") return [];
      const { port } = server.address() as AddressInfo;
      const { address, scheme } = listen;
      const meant = address === "0.0.0.0" ? addressesOf(4) : address === "::" ? addressesOf(6) : [address];
      return meant.map((one) => `${scheme}://${hostInUrl(one)}:${port}`);
    });
  }

  /** Paths of the unix sockets. */
  get sockets(): readonly string[] {
    return this.#servers.flatMap(({ listen }) => (listen.type === "unix" ? [listen.path] : []));
  }

  /** Whoever calls from now on waits for the agent's next life. Those who called before are answered by this one. */
  hold(): void {
    if (this.#next !== null) return;
    const next = Promise.withResolvers<Listeners>();
    next.promise.catch(() => undefined);
    this.#next = next;
    void this.#deps.clock.sleep(NEXT_MS_MAX).then(() => next.reject(new Error("no next life in time")));
  }

  /** Ends the app as `close` does, and leaves ports and sockets open for the next life, which callers wait for. */
  async handOn(deadlineMs: number): Promise<void> {
    this.hold();
    const running = this.#running;
    const ended = Promise.all([...running.map(untilClosed), this.#deps.app.close()]);
    await this.#within(deadlineMs, ended, () => {
      for (const response of running) response.destroy();
    });
  }

  /**
   * Takes no new connections, lets running requests finish for at most that long, then cuts the rest. Event streams are
   * ended at once. Milliseconds.
   */
  async close(deadlineMs: number): Promise<void> {
    this.#closing = true;
    // There is no next life: its callers are this one's.
    this.#next?.resolve(this);
    this.#next = null;
    for (const response of this.#running) closeAfter(response);
    await this.#takeInWaiting();
    const closed = this.#servers.map(({ server }) => stop(server));
    const ended = Promise.all([...closed, this.#deps.app.close()]);
    await this.#within(deadlineMs, ended, () => {
      for (const { sockets } of this.#servers) sockets.destroy();
    });
  }

  get #running(): ServerResponse[] {
    return [...this.#open].flatMap(({ response }) => (response === null ? [] : [response]));
  }

  /** Shows this certificate to all who connect from now on. */
  secure(tls: TlsIdentity): void {
    for (const { server } of this.#servers)
      if (server instanceof TlsServer) server.setSecureContext(tlsOptions(tls));
  }

  #takeOver(former: Listeners): void {
    this.#servers.push(...former.#servers.splice(0));
    if (this.#options.tls !== null) this.secure(this.#options.tls);
    this.#files.push(...former.#files.splice(0));
    for (const { server } of this.#servers) {
      server.off("request", former.#onRequest);
      server.on("request", this.#onRequest);
    }
    former.#next?.resolve(this);
  }

  /**
   * The system lets callers in before this process knows of them, and closing the door hangs up on those. Without its file
   * nobody can come to a unix socket any more; one turn of the loop then takes in all who did.
   */
  async #takeInWaiting(): Promise<void> {
    for (const file of this.#files) await file[Symbol.asyncDispose]();
    await nextTurn();
  }

  /** Waits for what ends by itself, and cuts it off after that long. */
  async #within(deadlineMs: number, ended: Promise<unknown>, cut: () => void): Promise<void> {
    const finished = new AbortController();
    const late = this.#deps.clock.sleep(deadlineMs, finished.signal).then(cut, () => undefined);
    await ended;
    finished.abort();
    await late;
  }

  async #openOne(listen: ApiListener): Promise<void> {
    const { log } = this.#deps;
    const server = this.#createServer(listen);
    const sockets = new OpenSockets(server, HTTP_CONNECTIONS_MAX);
    if (listen.type === "unix") {
      server.on("connection", markUnixConnection);
      this.#files.push(await listenOnUnixSocket(server, listen.path));
    } else {
      try {
        await listenOnPort(server, listen.address, listen.port);
      } catch (error) {
        if (!this.#isSpare(listen, error)) throw error;
        log.info({ listen: describe(listen) }, "this host has no IPv6; the api listens without it");
        return;
      }
    }
    // An error of a listening socket (out of file descriptors) passes; the server goes on, and may outlive all else that is here.
    server.on("error", (err) => log.error({ err, listen }, "api listener"));
    this.#servers.push({ server, sockets, listen });
  }

  /** Whether it failed because this host has no IPv6, and IPv4 is listened on at the same port. */
  #isSpare(listen: ApiListener & { readonly type: "tcp" }, error: unknown): boolean {
    const code = errorCode(error);
    if (listen.address !== "::" || (code !== "EAFNOSUPPORT" && code !== "EADDRNOTAVAIL")) return false;
    return this.#options.listen.some(
      (other) => other.type === "tcp" && other.port === listen.port && isIPv4(other.address),
    );
  }

  #createServer(listen: ApiListener): Server {
    const options = {
      maxHeaderSize: HTTP_HEADER_BYTES_MAX,
      requestTimeout: REQUEST_MS_MAX,
      headersTimeout: HEADERS_MS_MAX,
      keepAliveTimeout: KEEP_ALIVE_MS,
      connectionsCheckingInterval: CHECK_MS,
    };
    const server = this.#isTls(listen)
      ? createHttpsServer(
          { ...options, ...tlsOptions(this.#options.tls), handshakeTimeout: HEADERS_MS_MAX },
          this.#onRequest,
        )
      : createHttpServer(options, this.#onRequest);
    server.timeout = IDLE_MS_MAX;
    answerUnreadable(server);
    return server;
  }

  readonly #answer = (request: IncomingMessage, response: ServerResponse): void => {
    if (this.#next !== null) {
      this.#next.promise.then(
        // Who has hung up may have asked elsewhere since.
        (next) => (response.closed ? undefined : next.#answer(request, response)),
        () => response.destroy(),
      );
      return;
    }
    this.#track(response);
    this.#deps.app.routing(request, response);
  };

  #isTls(listen: ApiListener): boolean {
    return listen.type === "tcp" && listen.scheme === "https";
  }

  #track(response: ServerResponse): void {
    if (this.#closing) closeAfter(response);
    const place: { response: ServerResponse | null } = { response };
    this.#open.add(place);
    response.on("close", () => {
      this.#open.delete(place);
      place.response = null;
    });
  }
}

function tlsOptions(tls: TlsIdentity | null) {
  if (tls === null) throw new Error("no certificate was given");
  // Old probes speak HTTP/1.0, say so, and are cut off where it is not offered.
  const ALPNProtocols = ["http/1.1", "http/1.0"];
  return { cert: tls.certificate, key: tls.key, minVersion: "TLSv1.2", ALPNProtocols } as const;
}

/** The caller learns with its answer that this connection takes no other request; one who has the head of it already, by its end. */
function closeAfter(response: ServerResponse): void {
  if (response.headersSent) response.once("finish", () => response.req.socket.end());
  else response.setHeader("connection", "close");
}

function untilClosed(response: ServerResponse): Promise<void> {
  return new Promise((resolve) => response.once("close", resolve));
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

function stop(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    server.closeIdleConnections();
  });
}

/** Whether others on the network can read what is said there. */
function isReadable(listen: ApiListener): boolean {
  return listen.type === "tcp" && listen.scheme === "http" && !isLoopback(listen.address);
}

function listenOnPort(server: Server, host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", reject);
    server.listen({ host, port, ipv6Only: isIPv6(host) }, () => {
      server.off("error", reject);
      resolve();
    });
  });
}

function describe(listen: ApiListener): string {
  return listen.type === "unix"
    ? `unix:${listen.path}`
    : `${listen.scheme}://${hostInUrl(listen.address)}:${listen.port}`;
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
