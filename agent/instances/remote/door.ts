import { once } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";

import type { Clock } from "#agent/ports/clock.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { HANDSHAKE_MS_MAX } from "#shared/lib/limits.ts";
import type { Identity } from "./identity.ts";
import { boundStrangers } from "./strangers.ts";

/** HTTP header that lists the disks' files in order. */
export const DISKS_HEADER = "x-muster-disks";
/** Idle timeout of a transfer. It is long because the sender may have to stop the instance first. */
export const SILENT_MS_MAX = 600_000;
/** Time limit for the sending cluster to connect, and between its two requests (Ganeti: RIE_CONNECT_TIMEOUT). */
const CALL_MS_MAX = 180_000;
/** How long the result stays available, in case a response is lost. */
const REPEAT_MS = 60_000;

interface Deps {
  readonly clock: Clock;
  /** Stores the received archive, with its disks in this order, without creating the instance yet. */
  readonly keep: (content: AsyncIterable<Uint8Array>, disks: readonly string[]) => Promise<void>;
  /** Creates the instance. The sending cluster has stopped it permanently, or only sent a copy. */
  readonly take: () => Promise<void>;
}

interface Options {
  readonly magic: string;
  readonly identity: Identity;
  /** The only client certificate that is accepted. */
  readonly caller: string;
}

/**
 * Receives one instance from another cluster: a PUT delivers its disks and a POST commits the import. The sender
 * retries if a response is lost, and resumes the instance only after a definite refusal.
 */
export class Door implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #magic: string;
  readonly #server: Server;
  readonly #closed = new AbortController();
  readonly #over = Promise.withResolvers<void>();
  #stage: "awaited" | "coming" | "here" | "taken" | "given up" = "awaited";
  #taking: Promise<void> | null = null;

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
      (request, response) => void this.#answer(request, response),
    );
    boundStrangers(this.#server);
    // Transferring disks may take hours.
    this.#server.requestTimeout = 0;
    this.#server.timeout = SILENT_MS_MAX;
    this.#server.on("error", (error) => this.giveUp(error));
    this.#over.promise.catch(() => undefined); // Avoids an unhandled rejection before the promise is awaited.
  }

  /** Resolves once the instance is created, and rejects if the import fails. */
  get over(): Promise<void> {
    return this.#over.promise;
  }

  /** Starts listening and returns the port. */
  async open(address: string): Promise<number> {
    this.#server.listen(0, address);
    await once(this.#server, "listening");
    void this.#expect("awaited");
    return (this.#server.address() as AddressInfo).port;
  }

  /** Aborts the import, unless the instance is already being created. */
  giveUp(reason: unknown): void {
    if (this.#stage === "taken") return;
    this.#stage = "given up";
    this.#over.reject(reason);
  }

  /** Keeps listening for a while after a commit, in case the sender missed the response. */
  async linger(): Promise<void> {
    if (this.#taking !== null)
      await this.#deps.clock.sleep(REPEAT_MS, this.#closed.signal).catch(() => undefined);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed.abort();
    if (!this.#server.listening) return;
    const closed = once(this.#server, "close");
    this.#server.close();
    this.#server.closeAllConnections();
    await closed;
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    response.on("error", () => undefined);
    try {
      if (request.url !== `/${this.#magic}`) throw unexpected();
      if (request.method === "PUT") await this.#receive(request);
      else await this.#take();
      response.writeHead(200).end();
    } catch (error) {
      // Drop the connection, because a refusal would make the sender resume the instance.
      if (isKind(error, "outcome_unknown")) return void request.destroy();
      const text = error instanceof AppError ? error.message : "it cannot be kept there";
      response.writeHead(409, { connection: "close" }).end(text);
    }
  }

  async #receive(request: IncomingMessage): Promise<void> {
    if (this.#stage !== "awaited") throw unexpected();
    this.#stage = "coming";
    try {
      await this.#deps.keep(request, String(request.headers[DISKS_HEADER] ?? "").split(","));
    } catch (error) {
      // The transfer was interrupted, or the disk is full.
      this.giveUp(error);
      throw error;
    }
    if (this.#stage !== "coming") throw unexpected();
    this.#stage = "here";
    void this.#expect("here");
  }

  async #take(): Promise<void> {
    if (this.#stage !== "here" && this.#taking === null) throw unexpected();
    this.#stage = "taken";
    this.#taking ??= this.#deps.take();
    await this.#taking.then(this.#over.resolve, (error: unknown) => {
      this.#over.reject(error);
      throw error;
    });
  }

  async #expect(stage: "awaited" | "here"): Promise<void> {
    await this.#deps.clock.sleep(CALL_MS_MAX, this.#closed.signal).catch(() => undefined);
    if (this.#stage !== stage || this.#closed.signal.aborted) return;
    const what = stage === "awaited" ? "begun to send it" : "given it up";
    const reason = `the other cluster has not ${what} in time`;
    this.giveUp(new AppError("change_refused", { what: "take the instance", reason }));
  }
}

function unexpected(): AppError {
  return new AppError("change_refused", { what: "take it", reason: "nothing like that is awaited there" });
}
