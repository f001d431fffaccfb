import type { Socket } from "node:net";

import { connectToDatabase } from "#agent/lib/database-socket.ts";
import { FirstRequest, isTls } from "#shared/databases/proxy/first-request-detector.ts";
import { ReplyBuffer } from "#shared/databases/proxy/hold-replies-until-replicated.ts";
import type { Route } from "#shared/databases/proxy/control-messages.ts";
import type { RequestFilter } from "#shared/databases/proxy/request-filter-interface.ts";

import type { PortScheduler } from "./port-scheduler.ts";
import type { WriteConfirmer } from "./write-confirmer.ts";

/** Maximum time that a client waits for a primary. Covers a switchover and most failovers. */
const WAIT_MS_MAX = 15_000;
const CONNECT_MS_MAX = 2000;
const RETRY_MS = 100;
/** Buffer limit for client data sent before a database is connected, and for unconfirmed responses. */
const HELD_BYTES_MAX = 64 * 1024;
/** The most bytes that are relayed in one step. Requests that the proxy parses take far longer for each byte. */
const STEP_BYTES_MAX = { copied: 64 * 1024, parsed: 16 * 1024 };
const KEEP_ALIVE_MS = 60_000;
const HALF_OPEN_MS_MAX = 60_000;
/**
 * Time limit for a connection's first request, normally its login. Starts at the first byte, because pools may open
 * connections long before using them.
 */
const FIRST_REQUEST_MS_MAX = 30_000;

/** The database to which a client is routed, and how its traffic is handled. */
export interface Upstream {
  readonly target: NonNullable<Route["target"]>;
  /** Confirms that the client's writes are replicated. Null if responses do not wait for replication. */
  readonly confirmer: Pick<WriteConfirmer, "mayWrite" | "confirm"> | null;
  /** The command with which the proxy logs in to Redis for the client; null: none. */
  readonly login: Uint8Array | null;
  /** Creates the request filter for one connection. Null if requests pass unchanged. */
  readonly filter: (() => RequestFilter) | null;
}

interface Deps {
  readonly scheduler: PortScheduler;
  /** The client's address. */
  readonly source: string;
  /** Called once when the proxied connection ends, with whether the client ever reached a database. */
  readonly onEnd: (hadServer: boolean) => void;
}

/** Starts reading a socket while `isReady`, and returns a function that checks that again. */
type Pace = (from: Socket, isReady: () => boolean, deliver: (bytes: Buffer) => void) => () => void;

/** A client connection paired with its database connection. */
export class ProxyConnection {
  readonly #client: Socket;
  readonly #deps: Deps;
  readonly #deadline: NodeJS.Timeout;
  readonly #noteRequestData: (bytes: Buffer) => void;
  #early: Buffer[] = [];
  #earlyBytes = 0;
  #upstream: Upstream | null = null;
  /** Database socket, either connecting or connected. */
  #server: Socket | null = null;
  #isRelaying = false;
  #retry: NodeJS.Timeout | undefined;
  #isHeld = (): boolean => false;

  constructor(deps: Deps, client: Socket, upstream: Upstream | null) {
    this.#client = client;
    this.#deps = deps;
    this.#deadline = setTimeout(() => client.destroy(), WAIT_MS_MAX);
    client.setNoDelay(true);
    client.setKeepAlive(true, KEEP_ALIVE_MS);
    client.on("error", () => client.destroy());
    client.once("close", () => this.#end());
    this.#noteRequestData = limitFirstRequest(client);
    client.on("data", this.#bufferEarlyData);
    client.once("end", this.#handleEarlyEnd);
    this.setUpstream(upstream);
  }

  get sent(): number {
    return this.#client.bytesRead;
  }

  get received(): number {
    return this.#client.bytesWritten;
  }

  /** Changes the database that a proxy client is routed to (null: none). A client already relayed must reconnect. */
  setUpstream(upstream: Upstream | null): void {
    if (this.#isRelaying) {
      this.#server?.destroy();
      closeAfterFlush(this.#client);
      return;
    }
    this.#upstream = upstream;
    this.#connect();
  }

  readonly #bufferEarlyData = (bytes: Buffer): void => {
    this.#noteRequestData(bytes);
    this.#early.push(bytes);
    this.#earlyBytes += bytes.length;
    if (this.#earlyBytes > HELD_BYTES_MAX) this.#client.pause();
  };

  readonly #handleEarlyEnd = (): void => {
    if (this.#earlyBytes === 0) this.#client.destroy();
  };

  #connect(): void {
    clearTimeout(this.#retry);
    this.#server?.destroy();
    this.#server = null;
    const upstream = this.#upstream;
    if (upstream === null) return;
    const { scheduler, source } = this.#deps;
    scheduler.open(source, { isTls: upstream.target.tls !== undefined }, () => {
      if (this.#upstream === upstream && this.#server === null && !this.#client.destroyed)
        this.#dial(upstream);
    });
  }

  #dial(upstream: Upstream): void {
    const server: Socket = connectToDatabase(upstream.target, () => this.#logIn(server, upstream), {
      allowHalfOpen: true,
    });
    server.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_MS);
    this.#server = server;
    server.setTimeout(CONNECT_MS_MAX, () => server.destroy());
    server.on("error", () => server.destroy());
    server.once("close", () => {
      if (this.#server !== server) return;
      // Keep the client connected while responses held back for replication remain to be delivered.
      if (this.#isRelaying && !this.#isHeld()) closeAfterFlush(this.#client);
      else if (!this.#isRelaying) this.#retry = setTimeout(() => this.#connect(), RETRY_MS);
    });
  }

  /** Logs in to Redis, retrying like a refused connection. TLS Redis refuses until the client's handshake is in. */
  #logIn(server: Socket, upstream: Upstream): void {
    const command = isTls(this.#early[0]) ? null : upstream.login;
    if (command === null) {
      this.#startRelay(server, upstream);
      return;
    }
    server.write(command);
    const drop = (): void => void server.destroy();
    server.once("end", drop).once("data", (reply: Buffer) => {
      server.off("end", drop);
      if (String(reply) === "+OK\r\n") this.#startRelay(server, upstream);
      else server.destroy();
    });
  }

  #startRelay(server: Socket, { confirmer, login, filter }: Upstream): void {
    const client = this.#client;
    this.#isRelaying = true;
    clearTimeout(this.#deadline);
    server.setTimeout(0);
    client.off("data", this.#bufferEarlyData).off("end", this.#handleEarlyEnd);
    const early = this.#early;
    this.#early = [];
    const { scheduler, source } = this.#deps;
    const pace: Pace = (from, isReady, deliver) => {
      const isParsed = from === client && (confirmer !== null || filter !== null);
      return scheduler.pace(from, {
        source,
        isReady,
        deliver,
        bytesMax: STEP_BYTES_MAX[isParsed ? "parsed" : "copied"],
      });
    };
    const held = confirmer && new ReplyBuffer((command) => confirmer.mayWrite(command), login !== null);
    if (confirmer === null || held === null) relay(server, client, pace);
    else {
      this.#isHeld = () => held.bytes > 0;
      relayAfterConfirmation(server, client, pace, held, confirmer);
    }
    const send = requestWriter(server, filter?.() ?? null, held);
    relay(client, server, pace, (bytes) => {
      this.#noteRequestData(bytes);
      send(bytes);
    });
    for (const bytes of early) send(bytes);
    if (client.readableEnded) server.end();
  }

  #end(): void {
    clearTimeout(this.#deadline);
    clearTimeout(this.#retry);
    const server = this.#server;
    if (server !== null && this.#isRelaying) closeAfterFlush(server);
    else server?.destroy();
    this.#early = [];
    this.#deps.onEnd(this.#isRelaying);
  }
}

/** Returns the function that must see the client's data. */
function limitFirstRequest(client: Socket): (bytes: Buffer) => void {
  let request: FirstRequest | null = new FirstRequest();
  let deadline: NodeJS.Timeout | undefined;
  const stop = (): void => {
    clearTimeout(deadline);
    request = null;
  };
  client.once("close", stop);
  return (bytes) => {
    if (request === null) return;
    if (request.isCompleteAfter(bytes)) stop();
    else deadline ??= setTimeout(() => client.destroy(), FIRST_REQUEST_MS_MAX);
  };
}

function relay(
  from: Socket,
  to: Socket,
  pace: Pace,
  send = (bytes: Buffer): unknown => to.write(bytes),
): void {
  to.on(
    "drain",
    pace(from, () => !to.writableNeedDrain, send),
  );
  from.once("end", () => end(to));
}

/** Relays responses to the client, holding them back until the writes are replicated. */
function relayAfterConfirmation(
  server: Socket,
  client: Socket,
  pace: Pace,
  held: ReplyBuffer,
  confirmer: NonNullable<Upstream["confirmer"]>,
): void {
  const flush = (): void => {
    if (!client.writable) return;
    const { pieces, ends } = held.take();
    writeAll(client, pieces);
    if (ends) server.destroy();
    if (ends || (held.bytes === 0 && server.destroyed)) closeAfterFlush(client);
    else if (held.bytes === 0 && server.readableEnded) end(client);
    else resume();
  };
  const isReady = (): boolean => !client.writableNeedDrain && held.bytes <= HELD_BYTES_MAX;
  const resume = pace(server, isReady, (bytes) => {
    const gate = held.onReplyData(bytes);
    if (gate !== null) confirmer.confirm(gate, flush);
    flush();
  });
  client.on("drain", flush);
  server.once("end", flush);
}

/** Forwards the client's requests. The reply buffer must see each one before the database receives it. */
function requestWriter(
  server: Socket,
  filter: RequestFilter | null,
  held: ReplyBuffer | null,
): (bytes: Buffer) => void {
  return (bytes) => {
    if (server.writableEnded) return;
    const { pieces, ends, commands } = filter?.push(bytes) ?? { pieces: [bytes], ends: false };
    held?.onRequestData(bytes, commands);
    writeAll(server, pieces);
    if (ends) end(server);
  };
}

/** Writes with one system call. Corking has a cost, which a single piece is spared. */
function writeAll(socket: Socket, pieces: readonly (Uint8Array | string)[]): void {
  const isCorked = pieces.length > 1;
  if (isCorked) socket.cork();
  for (const piece of pieces) socket.write(piece);
  if (isCorked) socket.uncork();
}

function end(socket: Socket): void {
  if (socket.writableEnded) return;
  socket.end();
  socket.setTimeout(HALF_OPEN_MS_MAX, () => socket.destroy());
}

function closeAfterFlush(socket: Socket): void {
  socket.setTimeout(HALF_OPEN_MS_MAX, () => socket.destroy());
  socket.destroySoon();
}
