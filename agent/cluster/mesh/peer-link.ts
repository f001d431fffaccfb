import type { Connection, Stream } from "@libp2p/interface";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Hello, StreamClass, Wire } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { MeshHandlers } from "./message-dispatch-table.ts";
import { type ByeReason, type Envelope, type WireHello, toHello } from "./wire-protocol.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { MESH_FRAME_BYTES_MAX, MESH_REQUESTS_MAX } from "#shared/lib/limits.ts";
import { PendingRequests } from "./pending-requests.ts";
import { LinkStream } from "./link-stream.ts";
import { HANDSHAKE_MS_MAX } from "./libp2p-node.ts";

/** Time allowed for the peer to close the connection after a `bye`. */
const CLOSE_MS_MAX = 1000;
/**
 * Interval at which each side sends a heartbeat if it sent nothing else, so a link is never idle for two intervals,
 * well below firewall timeouts. Only the control stream is used: both share a connection, streams may idle for a day,
 * and the cost grows with the peer count. `Transport.dropIfUnresponsive` handles dead peers sooner.
 */
const HEARTBEAT_INTERVAL_MS = 30_000;
/**
 * Heartbeat intervals without data before the connection is dropped, to avoid waiting out TCP backoff after a partition
 * heals. Counts timer ticks, not time, so a paused process can read pending data first.
 */
const MISSED_HEARTBEATS_MAX = 3;

export interface LinkOwner {
  /** Called when the peer's hello arrives. The owner must accept or end the link. */
  onHello(link: Link, hello: WireHello): void;
  /** Called when both hellos have been exchanged and both streams are open. */
  onUp(link: Link): void;
  /** Called once when the link ends, even if it never came up. `byPeer` is true if the peer sent a `bye`. */
  onEnded(link: Link, reason: string, byPeer: boolean): void;
}

interface Deps {
  readonly connection: Connection;
  readonly owner: LinkOwner;
  readonly handlers: MeshHandlers;
  readonly clock: Clock;
  readonly log: Log;
}

interface LinkOptions {
  readonly peer: MemberId;
  /** Whether this side dialed. The dialer opens the streams and sends the first hello. */
  readonly dialed: boolean;
  /** Whether this side chooses among duplicate links to the peer. If so, its hello signals acceptance. */
  readonly isArbiter: boolean;
}

/**
 * A connection to one member, with a control and a bulk stream. The dialer sends `hello`, the peer replies `hello`, and
 * the dialer sends `go`. Only handshake frames are processed until then, so a refused link never delivers traffic.
 */
export class Link {
  readonly peer: MemberId;
  readonly dialed: boolean;
  readonly remoteAddr: string;
  readonly #isArbiter: boolean;
  readonly #deps: Deps;
  readonly #clock: Clock;
  readonly #requests: PendingRequests;
  readonly #serving = new Map<number, AbortController>();
  readonly #probes = new Map<number, (alive: boolean) => void>();
  readonly #deadline: NodeJS.Timeout;
  #lanes: { control: LinkStream | null; bulk: LinkStream | null } = { control: null, bulk: null };
  #state: "handshake" | "accepted" | "up" | "ended" = "handshake";
  #goReceived = false;
  /** Envelopes received after the peer finished the handshake but before this side did. */
  #early: Envelope[] = [];
  #hello: { readonly wire: WireHello; readonly hello: Hello } | null = null;
  #heartbeat: Disposable | null = null;
  #missedHeartbeats = 0;
  /** Monotonic time at which data last arrived on this peer link. */
  #receivedMs = -Infinity;
  /** Monotonic time of this peer link's last traffic other than heartbeats and pings. */
  #usedMs: number;
  readonly #sinceMs: number;
  #lastProbe = 0;
  readonly #settled = Promise.withResolvers<string | null>();

  constructor(deps: Deps, options: LinkOptions) {
    this.peer = options.peer;
    this.dialed = options.dialed;
    this.#isArbiter = options.isArbiter;
    this.#deps = deps;
    this.remoteAddr = deps.connection.remoteAddr.toString();
    this.#clock = deps.clock;
    this.#sinceMs = deps.clock.monotonicMs();
    this.#usedMs = this.#sinceMs;
    this.#requests = new PendingRequests({ peer: options.peer });
    this.#deadline = setTimeout(() => this.abort("handshake timed out"), HANDSHAKE_MS_MAX).unref();
    this.#deps.connection.addEventListener("close", () => this.abort("connection lost"));
  }

  get hello(): Hello | null {
    return this.#hello?.hello ?? null;
  }

  /** Random id of the peer's current process run, or null until its hello arrives. */
  get boot(): string | null {
    return this.#hello?.wire.boot ?? null;
  }

  /** Resolves when the handshake ends: with null if the link is up, otherwise with the failure reason. */
  get settled(): Promise<string | null> {
    return this.#settled.promise;
  }

  get ageMs(): number {
    return this.#clock.monotonicMs() - this.#sinceMs;
  }

  /** Time since data last arrived on this peer link, or Infinity if none has. */
  get lastReceivedMsAgo(): number {
    return this.#clock.monotonicMs() - this.#receivedMs;
  }

  /** Time since the link last carried traffic; 0 while requests are in flight. */
  get idleMs(): number {
    return this.#serving.size + this.#requests.size > 0 ? 0 : this.#clock.monotonicMs() - this.#usedMs;
  }

  /** Attaches a control or bulk stream to the link. A second one of the same class violates the protocol. */
  attach(kind: StreamClass, stream: Stream): void {
    if (this.#state === "ended" || this.#lanes[kind] !== null) {
      stream.abort(new Error("the link already has a stream of this type"));
      return;
    }
    const lane = new LinkStream(stream, {
      onEnvelope: (envelope) => this.#receive(kind, lane, envelope),
      onData: () => {
        this.#missedHeartbeats = 0;
        this.#receivedMs = this.#clock.monotonicMs();
      },
      onEnd: (violation) => this.#laneEnded(kind, violation),
    });
    this.#lanes[kind] = lane;
    if (kind === "control") lane.open();
    if (stream.status === "open") this.#maybeUp();
    else this.abort("connection lost"); // The stream closed while opening, so its close event was missed.
  }

  /** Sends this side's hello: immediately as the dialer, otherwise on accepting the link. */
  sendHello(hello: WireHello): void {
    this.#lanes.control?.send({ hello });
  }

  accept(hello: WireHello): void {
    if (this.#state !== "handshake") return;
    if (this.dialed) this.#lanes.control?.send({ go: 1 });
    else this.sendHello(hello);
    this.#state = "accepted";
    this.#maybeUp();
  }

  /** Sends a one-way message to the peer. Returns false if it was dropped. */
  send(kind: StreamClass, topic: string, body: Wire): boolean {
    const lane = this.#lanes[kind];
    if (this.#state !== "up" || lane === null) return false;
    this.#usedMs = this.#clock.monotonicMs();
    try {
      return lane.send({ t: topic, b: body }) !== null;
    } catch (error) {
      if (!(error instanceof AppError)) throw error;
      this.#deps.log.error({ peer: this.peer, topic }, "message is too large for a frame");
      return false;
    }
  }

  async request(
    kind: StreamClass,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire> {
    const lane = this.#lanes[kind];
    if (this.#state !== "up" || lane === null) throw new AppError("peer_unreachable", { peer: this.peer });
    this.#usedMs = this.#clock.monotonicMs();
    return this.#requests.start(lane, method, body, options);
  }

  async probe(timeoutMs: number): Promise<boolean> {
    if (this.#state === "ended") return false;
    const id = (this.#lastProbe += 1);
    const { promise, resolve } = Promise.withResolvers<boolean>();
    this.#probes.set(id, resolve);
    const timer = setTimeout(() => resolve(false), timeoutMs).unref();
    this.#lanes.control?.send({ ping: id });
    try {
      return await promise;
    } finally {
      clearTimeout(timer);
      this.#probes.delete(id);
    }
  }

  /** Sends a `bye` with the reason and closes the connection. */
  end(reason: ByeReason): void {
    if (this.#state === "ended") return;
    const { control } = this.#lanes;
    control?.send({ bye: reason });
    control?.flush();
    this.#finish(reason, false);
    const { connection } = this.#deps;
    connection.close({ signal: AbortSignal.timeout(CLOSE_MS_MAX) }).catch((error: unknown) => {
      connection.abort(error instanceof Error ? error : new Error("close failed"));
    });
  }

  /** Aborts the connection without sending a `bye`. */
  abort(reason: string): void {
    if (this.#state === "ended") return;
    this.#finish(reason, false);
    this.#deps.connection.abort(new Error(reason));
  }

  #maybeUp(): void {
    if (this.#state !== "accepted" || this.#lanes.bulk === null) return;
    if (!this.dialed && !this.#isArbiter && !this.#goReceived) return;
    this.#state = "up";
    clearTimeout(this.#deadline);
    this.#heartbeat = this.#clock.every(HEARTBEAT_INTERVAL_MS, () => this.#onHeartbeat());
    this.#deps.owner.onUp(this);
    this.#settled.resolve(null);
    const early = this.#early;
    this.#early = [];
    const { control, bulk } = this.#lanes;
    for (const envelope of early) if (control !== null) this.#receive("control", control, envelope);
    if (early.length > 0) control?.resume();
    bulk.open();
  }

  #onHeartbeat(): void {
    this.#missedHeartbeats += 1;
    if (this.#missedHeartbeats > MISSED_HEARTBEATS_MAX) {
      this.abort("silent");
      return;
    }
    const { control, bulk } = this.#lanes;
    const activeLanes = [control, bulk].filter((lane) => lane?.sentSinceLastCheck());
    if (activeLanes.length === 0) control?.sendHeartbeat();
  }

  #receive(kind: StreamClass, lane: LinkStream, envelope: Envelope): void {
    if (this.#state === "ended") return;
    if (this.#state === "up") {
      if (isTraffic(envelope)) this.#usedMs = this.#clock.monotonicMs();
      if ("t" in envelope) return this.#deps.handlers.deliver(this.peer, envelope.t, envelope.b);
      if ("q" in envelope) return void this.#serve(lane, envelope);
      if ("a" in envelope) return this.#requests.settle(envelope);
      if ("c" in envelope) return this.#serving.get(envelope.c)?.abort();
    }
    if (kind === "control") return this.#handshake(lane, envelope);
    this.#onViolation(kind, "unexpected frame");
  }

  /**
   * Whether the peer may already have completed the handshake. If so, its traffic is legitimate and is buffered until
   * this side has accepted the link and has both streams.
   */
  get #peerMayBeUp(): boolean {
    return this.#state !== "up" && this.#hello !== null && (this.dialed || this.#goReceived);
  }

  #handshake(lane: LinkStream, envelope: Envelope): void {
    if ("hello" in envelope && this.#hello === null) {
      const receivedAt = this.#clock.now();
      this.#hello = { wire: envelope.hello, hello: toHello(envelope.hello, receivedAt) };
      this.#deps.owner.onHello(this, envelope.hello);
    } else if ("go" in envelope && !this.dialed && this.#state !== "handshake") {
      this.#goReceived = true;
      this.#maybeUp();
    } else if ("bye" in envelope) {
      this.#finish(envelope.bye, true);
      this.#deps.connection.close({ signal: AbortSignal.timeout(CLOSE_MS_MAX) }).catch(() => {
        this.#deps.connection.abort(new Error("close failed"));
      });
    } else if ("ping" in envelope) {
      lane.send({ pong: envelope.ping });
    } else if ("pong" in envelope) {
      this.#probes.get(envelope.pong)?.(true);
    } else if (this.#peerMayBeUp && isTraffic(envelope)) {
      this.#early.push(envelope);
      lane.pause();
    } else {
      this.#onViolation("control", "unexpected frame");
    }
  }

  async #serve(lane: LinkStream, request: Extract<Envelope, { q: number }>): Promise<void> {
    const { handlers, log } = this.#deps;
    const { q: id, m: method, b: body } = request;
    if (this.#serving.size >= MESH_REQUESTS_MAX || this.#serving.has(id)) {
      lane.send({ a: id, e: new AppError("overloaded", { what: "the number of requests" }).toRefusal() });
      return;
    }
    const controller = new AbortController();
    this.#serving.set(id, controller);
    const response = await handlers.handleRequest(this.peer, method, body, controller.signal);
    this.#serving.delete(id);
    if (controller.signal.aborted) return;
    try {
      if (lane.send({ a: id, ...response }) === null) {
        log.warn({ peer: this.peer, method }, "dropped a response because the peer is not reading");
      }
    } catch (error) {
      log.error({ peer: this.peer, method, err: error }, "response is too large for a frame");
      const what = "the response";
      const refusal = new AppError("too_large", { what, limit_bytes: MESH_FRAME_BYTES_MAX }).toRefusal();
      lane.send({ a: id, e: refusal });
    }
  }

  #laneEnded(kind: StreamClass, violation: string | null): void {
    if (violation === null) this.abort("connection lost");
    else this.#onViolation(kind, violation);
  }

  #onViolation(kind: StreamClass, rule: string): void {
    this.#deps.log.warn(
      { peer: this.peer, remote: this.remoteAddr, stream: kind, rule },
      "peer broke the protocol",
    );
    this.end("violation");
  }

  #finish(reason: string, byPeer: boolean): void {
    this.#state = "ended";
    clearTimeout(this.#deadline);
    this.#heartbeat?.[Symbol.dispose]();
    this.#requests.close();
    this.#lanes.control?.close();
    this.#lanes.bulk?.close();
    for (const resolve of this.#probes.values()) resolve(false);
    for (const controller of this.#serving.values()) controller.abort(new Error(reason));
    this.#settled.resolve(reason);
    this.#deps.owner.onEnded(this, reason, byPeer);
  }
}

function isTraffic(envelope: Envelope): boolean {
  return "t" in envelope || "q" in envelope || "a" in envelope || "c" in envelope;
}
