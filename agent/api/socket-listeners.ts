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

import { withFairScheduling } from "#agent/lib/fair-scheduling/fair-http-scheduling.ts";
import { markUnixConnection } from "#agent/api/auth/caller-network-origin.ts";
import type { TlsIdentity } from "#agent/api/tls/load-or-create-certificate.ts";
import { ConnectionTracker } from "#agent/api/http/connection-tracker.ts";
import { isLoopback } from "#shared/lib/ip-address.ts";
import type { RestApi } from "./rest-api.ts";
import { listenOnUnixSocket } from "#agent/api/http/unix-socket.ts";
import { handleMalformedRequests } from "#agent/api/http/malformed-requests.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { ApiListener } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { HTTP_CONNECTIONS_MAX, HTTP_HEADER_BYTES_MAX } from "#shared/lib/limits.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

interface Deps {
  readonly app: Pick<RestApi, "ready" | "routing" | "close">;
  readonly clock: Clock;
  readonly log: Log;
}

export interface ListenerOptions {
  readonly listen: readonly ApiListener[];
  /** The API's TLS certificate and key; needed only for HTTPS listeners. */
  readonly tls: TlsIdentity | null;
  /** Returns the host addresses to report for a wildcard listener. If there are none, loopback is reported. */
  readonly hostAddresses: () => readonly string[];
}

/** Time allowed for receiving a request, including its headers. */
const REQUEST_MS_MAX = 30_000;
const HEADERS_MS_MAX = 10_000;
/** Interval for enforcing request timeouts. Each check wakes an idle agent. */
const CHECK_MS = 10_000;
const KEEP_ALIVE_MS = 75_000;
const PLAINTEXT_WARNING =
  "api serves plain HTTP beyond this host, exposing passwords in transit; configure an https:// or loopback listen address";
/** Socket inactivity timeout; longer than any blocking read. */
const IDLE_MS_MAX = 15 * 60_000;
/** How long held requests wait for the agent to restart. */
const RESTART_WAIT_MS = 20_000;

interface Listening {
  readonly server: Server;
  readonly sockets: ConnectionTracker;
  readonly listen: ApiListener;
}

/**
 * All ports and sockets of the REST API, serving one app. They stay open across an in-process agent restart (`hold`,
 * `handOver`, then the next run's `start`), so clients see only a pause.
 */
export class Listeners {
  readonly #deps: Deps;
  readonly #options: ListenerOptions;
  readonly #servers: Listening[] = [];
  readonly #files: AsyncDisposable[] = [];
  /**
   * Open responses, in wrappers that are cleared on close, because V8 retains deleted Set entries until a full GC
   * (agent/cluster/registry/writes/pending-commands.ts).
   */
  readonly #open = new Set<{ response: ServerResponse | null }>();
  readonly #onRequest: RequestListener;
  #closing = false;
  /** Resolves to the restarted agent's listeners; set while requests are held. */
  #next: PromiseWithResolvers<Listeners> | null = null;

  constructor(deps: Deps, options: ListenerOptions) {
    this.#deps = deps;
    this.#options = options;
    this.#onRequest = withFairScheduling(deps.clock, this.#handleRequest);
  }

  /**
   * Opens all listeners or none, or takes them over from a previous run with the same options. Throws an error naming
   * the listener that failed.
   */
  async start(previous: Listeners | null = null): Promise<void> {
    await this.#deps.app.ready();
    if (previous !== null) {
      this.#takeOver(previous);
      return;
    }
    for (const listen of this.#options.listen) {
      try {
        await this.#openOne(listen);
      } catch (error) {
        await this.close(0);
        throw new Error(`cannot listen on ${describe(listen)}: ${errorMessage(error)}`, { cause: error });
      }
    }
    this.#deps.log.info({ urls: this.urls, sockets: this.sockets }, "api listening");
    const exposed = this.#options.listen.filter(isExposedPlaintext).map(describe);
    if (exposed.length > 0) this.#deps.log.warn({ listen: exposed }, PLAINTEXT_WARNING);
  }

  /** The API's TCP URLs with actual ports and addresses, such as `https://10.0.0.1:9443`. */
  get urls(): readonly string[] {
    const outside = this.#urls((family) => {
      return this.#options.hostAddresses().filter((address) => isIP(address) === family);
    });
    return outside.length > 0 ? outside : this.#urls((family) => [family === 4 ? "127.0.0.1" : "::1"]);
  }

  /** Returns the TCP listeners' URLs. `addressesOf` expands the wildcard address of an IP family. */
  #urls(addressesOf: (family: 4 | 6) => readonly string[]): readonly string[] {
    return this.#servers.flatMap(({ server, listen }) => {
      if (listen.type === "unix") return [];
      const { port } = server.address() as AddressInfo;
      const { address, scheme } = listen;
      const addresses =
        address === "0.0.0.0" ? addressesOf(4) : address === "::" ? addressesOf(6) : [address];
      return addresses.map((one) => `${scheme}://${hostInUrl(one)}:${port}`);
    });
  }

  get sockets(): readonly string[] {
    return this.#servers.flatMap(({ listen }) => (listen.type === "unix" ? [listen.path] : []));
  }

  /** Holds new requests until the agent has restarted. Requests in flight finish normally. */
  hold(): void {
    if (this.#next !== null) return;
    const next = Promise.withResolvers<Listeners>();
    next.promise.catch(() => undefined);
    this.#next = next;
    void this.#deps.clock
      .sleep(RESTART_WAIT_MS)
      .then(() => next.reject(new Error("the agent did not restart in time")));
  }

  /** Shuts the app down like `close`, but leaves ports and sockets open for the restarted agent. */
  async handOver(deadlineMs: number): Promise<void> {
    this.hold();
    const running = this.#running;
    const ended = Promise.all([...running.map(untilClosed), this.#deps.app.close()]);
    await this.#waitOrAbort(deadlineMs, ended, () => {
      for (const response of running) response.destroy();
    });
  }

  /**
   * Stops accepting connections, drains requests for up to `deadlineMs`, then drops the rest. Event streams end
   * immediately.
   */
  async close(deadlineMs: number): Promise<void> {
    this.#closing = true;
    // No agent restart follows, so these listeners serve the requests that were held for it.
    this.#next?.resolve(this);
    this.#next = null;
    for (const response of this.#running) closeAfter(response);
    await this.#acceptBacklog();
    const closed = this.#servers.map(({ server }) => stop(server));
    const ended = Promise.all([...closed, this.#deps.app.close()]);
    await this.#waitOrAbort(deadlineMs, ended, () => {
      for (const { sockets } of this.#servers) sockets.destroy();
    });
  }

  get #running(): ServerResponse[] {
    return [...this.#open].flatMap(({ response }) => (response === null ? [] : [response]));
  }

  /** Uses this certificate for new connections. */
  setCertificate(tls: TlsIdentity): void {
    for (const { server } of this.#servers)
      if (server instanceof TlsServer) server.setSecureContext(tlsOptions(tls));
  }

  #takeOver(previous: Listeners): void {
    this.#servers.push(...previous.#servers.splice(0));
    if (this.#options.tls !== null) this.setCertificate(this.#options.tls);
    this.#files.push(...previous.#files.splice(0));
    for (const { server } of this.#servers) {
      server.off("request", previous.#onRequest);
      server.on("request", this.#onRequest);
    }
    previous.#next?.resolve(this);
  }

  /**
   * Closing a listener drops connections in the kernel's backlog. Unlinking the unix socket first blocks new ones; one
   * event loop turn then accepts those queued.
   */
  async #acceptBacklog(): Promise<void> {
    for (const file of this.#files) await file[Symbol.asyncDispose]();
    await nextTurn();
  }

  async #waitOrAbort(deadlineMs: number, ended: Promise<unknown>, abort: () => void): Promise<void> {
    const finished = new AbortController();
    const late = this.#deps.clock.sleep(deadlineMs, finished.signal).then(abort, () => undefined);
    await ended;
    finished.abort();
    await late;
  }

  async #openOne(listen: ApiListener): Promise<void> {
    const { log } = this.#deps;
    const server = this.#createServer(listen);
    const sockets = new ConnectionTracker(server, HTTP_CONNECTIONS_MAX);
    if (listen.type === "unix") {
      server.on("connection", markUnixConnection);
      this.#files.push(await listenOnUnixSocket(server, listen.path));
    } else {
      try {
        await listenOnPort(server, listen.address, listen.port);
      } catch (error) {
        if (!this.#isOptionalIpv6(listen, error)) throw error;
        log.info({ listen: describe(listen) }, "IPv6 unavailable on this host; skipping the api listener");
        return;
      }
    }
    // Listener errors, such as running out of file descriptors, are transient. The server may outlive this object.
    server.on("error", (err) => log.error({ err, listen }, "api listener error"));
    this.#servers.push({ server, sockets, listen });
  }

  /** Returns whether binding failed for lack of IPv6 while an IPv4 listener covers the same port. */
  #isOptionalIpv6(listen: ApiListener & { readonly type: "tcp" }, error: unknown): boolean {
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
    handleMalformedRequests(server);
    return server;
  }

  readonly #handleRequest = (request: IncomingMessage, response: ServerResponse): void => {
    if (this.#next !== null) {
      this.#next.promise.then(
        // Skip a disconnected client's request: it may have been retried elsewhere.
        (next) => (response.closed ? undefined : next.#handleRequest(request, response)),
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
    const slot: { response: ServerResponse | null } = { response };
    this.#open.add(slot);
    response.on("close", () => {
      this.#open.delete(slot);
      slot.response = null;
    });
  }
}

function tlsOptions(tls: TlsIdentity | null) {
  if (tls === null) throw new Error("no certificate was given");
  // Old health probes request HTTP/1.0 in ALPN and fail unless it is offered.
  const ALPNProtocols = ["http/1.1", "http/1.0"];
  return { cert: tls.certificate, key: tls.key, minVersion: "TLSv1.2", ALPNProtocols } as const;
}

/** Closes the connection after this response: by header, or by ending the socket if headers are already sent. */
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

function isExposedPlaintext(listen: ApiListener): boolean {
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
