import { once } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";

import type { Clock } from "#agent/ports/clock.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { HANDSHAKE_MS_MAX } from "#shared/lib/limits.ts";
import type { TlsIdentity } from "./tls-identity.ts";
import { limitUnauthenticated } from "./handshake-limit.ts";

/** HTTP header that lists the disks' files in order. */
export const DISKS_HEADER = "x-muster-disks";
/** Idle timeout of a transfer. It is long because the sender may have to stop the instance first. */
export const TRANSFER_IDLE_TIMEOUT_MS = 600_000;
/** Time limit for the sending cluster to connect, and between its two requests (Ganeti: RIE_CONNECT_TIMEOUT). */
const CONNECT_TIMEOUT_MS = 180_000;
/** How long an import's result stays available to the sending cluster, in case a response is lost. */
const LINGER_MS = 60_000;

interface Deps {
  readonly clock: Clock;
  /** Stores the received archive, with its disks in this order, without creating the instance yet. */
  readonly store: (content: AsyncIterable<Uint8Array>, disks: readonly string[]) => Promise<void>;
  /** Creates the instance. The sending cluster has stopped it permanently, or only sent a copy. */
  readonly commit: () => Promise<void>;
}

interface Options {
  readonly magic: string;
  readonly identity: TlsIdentity;
  /** The only client certificate that is accepted. */
  readonly caller: string;
}

/**
 * Receives one instance from another cluster: a PUT delivers its disks and a POST commits the import. The sender
 * retries if a response is lost, and resumes the instance only after a definite refusal.
 */
export class ImportListener implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #magic: string;
  readonly #server: Server;
  readonly #closed = new AbortController();
  readonly #completion = Promise.withResolvers<void>();
  #stage: "awaited" | "coming" | "here" | "taken" | "given up" = "awaited";
  #committing: Promise<void> | null = null;

  constructor(deps: Deps, { magic, identity, caller }: Options) {
    this.#deps = deps;
    this.#magic = magic;
    this.#server = createServer(
      {
        ...identity,
        ca: caller,
        requestCert: true,
        rejectUnauthorized: true,
        minVersion: "TLSv1.3",
        handshakeTimeout: HANDSHAKE_MS_MAX,
      },
      (request, response) => void this.#handleRequest(request, response),
    );
    limitUnauthenticated(this.#server);
    // Transferring disks may take hours.
    this.#server.requestTimeout = 0;
    this.#server.timeout = TRANSFER_IDLE_TIMEOUT_MS;
    this.#server.on("error", (error) => this.abort(error));
    this.#completion.promise.catch(() => undefined); // Avoids an unhandled rejection before the promise is awaited.
  }

  /** Resolves once the instance is created, and rejects if the import fails. */
  get completion(): Promise<void> {
    return this.#completion.promise;
  }

  async open(address: string): Promise<number> {
    this.#server.listen(0, address);
    await once(this.#server, "listening");
    void this.#timeOutStage("awaited");
    return (this.#server.address() as AddressInfo).port;
  }

  /** Aborts the import, unless the instance is already being created. */
  abort(reason: unknown): void {
    if (this.#stage === "taken") return;
    this.#stage = "given up";
    this.#completion.reject(reason);
  }

  /** Keeps listening for a while after an import is committed, in case the sending cluster missed the response. */
  async linger(): Promise<void> {
    if (this.#committing !== null)
      await this.#deps.clock.sleep(LINGER_MS, this.#closed.signal).catch(() => undefined);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed.abort();
    if (!this.#server.listening) return;
    const closed = once(this.#server, "close");
    this.#server.close();
    this.#server.closeAllConnections();
    await closed;
  }

  async #handleRequest(request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.on("error", () => undefined);
    try {
      if (request.url !== `/${this.#magic}`) throw unexpected();
      if (request.method === "PUT") await this.#receive(request);
      else await this.#commit();
      response.writeHead(200).end();
    } catch (error) {
      // Drop the connection, because a refusal would make the sender resume the instance.
      if (isKind(error, "outcome_unknown")) return void request.destroy();
      const text = error instanceof AppError ? error.message : "the target host cannot store the instance";
      response.writeHead(409, { connection: "close" }).end(text);
    }
  }

  async #receive(request: IncomingMessage): Promise<void> {
    if (this.#stage !== "awaited") throw unexpected();
    this.#stage = "coming";
    try {
      await this.#deps.store(request, String(request.headers[DISKS_HEADER] ?? "").split(","));
    } catch (error) {
      // The transfer was interrupted, or the disk is full.
      this.abort(error);
      throw error;
    }
    if (this.#stage !== "coming") throw unexpected();
    this.#stage = "here";
    void this.#timeOutStage("here");
  }

  async #commit(): Promise<void> {
    if (this.#stage !== "here" && this.#committing === null) throw unexpected();
    this.#stage = "taken";
    this.#committing ??= this.#deps.commit();
    await this.#committing.then(this.#completion.resolve, (error: unknown) => {
      this.#completion.reject(error);
      throw error;
    });
  }

  async #timeOutStage(stage: "awaited" | "here"): Promise<void> {
    await this.#deps.clock.sleep(CONNECT_TIMEOUT_MS, this.#closed.signal).catch(() => undefined);
    if (this.#stage !== stage || this.#closed.signal.aborted) return;
    const what = stage === "awaited" ? "started the transfer" : "released the instance";
    const reason = `the other cluster has not ${what} in time`;
    this.abort(new AppError("change_refused", { what: "import the instance", reason }));
  }
}

function unexpected(): AppError {
  return new AppError("change_refused", {
    what: "import the instance",
    reason: "the target host is not expecting this request",
  });
}
