import { randomUUID } from "node:crypto";

import type { Clock } from "#agent/ports/clock.ts";
import type {
  Hello,
  PeerAddresses,
  PeerEvent,
  StreamClass,
  Transport,
  Wire,
} from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { FakeStreams } from "./fake-streams.ts";

type ClusterIncarnation = NonNullable<Parameters<Transport["setCluster"]>[0]>;

interface Frame {
  readonly from: MemberId;
  readonly to: MemberId;
  readonly name: string;
  /** The `generation` of both ends at send time. The frame is dropped if either has changed. */
  readonly generations: string;
  readonly deliver: (node: FakeTransport) => void;
}

/** A message in transit, which tests can inspect or drop. */
export interface MeshMessage {
  readonly from: MemberId;
  readonly to: MemberId;
  /** Topic or method name. Responses are named `answer`. */
  readonly name: string;
  readonly body: Wire;
}

/**
 * An in-memory mesh that delivers messages in send order, in a later event loop turn or after `latencyMs`. Links can be
 * cut and healed per direction, and both ends are notified.
 */
export class FakeMesh {
  readonly streams = new FakeStreams();
  readonly #clock: Clock;
  readonly #nodes = new Map<MemberId, FakeTransport>();
  readonly #cut = new Set<string>();
  #queue: Frame[] = [];
  #scheduled = false;
  /** One-way delay of every message. */
  latencyMs = 0;
  /** Called for every message, if set. Returning false drops it silently, as a full buffer would. */
  filter: ((message: MeshMessage) => boolean) | null = null;
  /** Messages delivered so far. */
  delivered = 0;

  constructor(deps: { readonly clock: Clock }) {
    this.#clock = deps.clock;
  }

  /** Adds an agent and connects it to all others, replacing any agent with the same id. */
  join(id: MemberId): FakeTransport {
    this.leave(id);
    const node = new FakeTransport(id, this, this.#clock);
    for (const other of this.#nodes.values()) {
      if (!this.linked(id, other.self)) continue;
      node.emit({ type: "up", peer: other.self, hello: this.#hello(other) });
      other.emit({ type: "up", peer: id, hello: this.#hello(node) });
    }
    this.#nodes.set(id, node);
    return node;
  }

  /** Removes an agent as if by `kill -9`. Messages it has sent still arrive, but messages to it are lost. */
  leave(id: MemberId): void {
    const gone = this.#nodes.get(id);
    if (gone === undefined) return;
    this.#nodes.delete(id);
    for (const other of this.#nodes.values()) {
      if (this.linked(id, other.self)) other.emit({ type: "down", peer: id, reason: "closed" });
    }
    gone.close();
  }

  /** Blocks traffic from `from` to `to`, and also in reverse unless `oneWay` is set. */
  cut(from: readonly MemberId[], to: readonly MemberId[], options: { readonly oneWay?: boolean } = {}): void {
    for (const [a, b] of pairs(from, to)) {
      const before = this.linked(a, b);
      this.#cut.add(`${a}>${b}`);
      if (options.oneWay !== true) this.#cut.add(`${b}>${a}`);
      if (before && !this.linked(a, b)) this.#emitLinkEvent(a, b, "down");
    }
  }

  /** Restores traffic between the two groups, or between all agents if called without arguments. */
  heal(from?: readonly MemberId[], to?: readonly MemberId[]): void {
    const all = [...this.#nodes.keys()];
    for (const [a, b] of pairs(from ?? all, to ?? all)) {
      const before = this.linked(a, b);
      this.#cut.delete(`${a}>${b}`);
      this.#cut.delete(`${b}>${a}`);
      if (!before && this.linked(a, b)) this.#emitLinkEvent(a, b, "up");
      else if (!before) this.#exchangeHellos(a, b);
    }
    if (from === undefined) this.#cut.clear();
  }

  /** Returns whether messages pass in both directions and at least one agent maintains the link. */
  linked(a: MemberId, b: MemberId): boolean {
    return this.#canDeliver(a, b) && this.#canDeliver(b, a) && this.isLinkRequested(a, b);
  }

  /** Returns whether either agent requests a link to the other. */
  isLinkRequested(a: MemberId, b: MemberId): boolean {
    const keeps = (id: MemberId, other: MemberId): boolean => this.#nodes.get(id)?.links?.has(other) ?? true;
    return keeps(a, b) || keeps(b, a);
  }

  /** Returns whether the network is uncut in both directions, even if the agents reject each other. */
  open(a: MemberId, b: MemberId): boolean {
    return !this.#cut.has(`${a}>${b}`) && !this.#cut.has(`${b}>${a}`);
  }

  /** Changes an agent's cluster, incarnation or requested links, and emits the resulting link events. */
  reconfigure(node: FakeTransport, enter: () => void, reason = "cut"): void {
    const { self } = node;
    const others = [...this.#nodes.keys()].filter((id) => id !== self && this.#nodes.get(self) === node);
    const before = new Map(others.map((id) => [id, this.linked(self, id)]));
    enter();
    for (const id of others) {
      const now = this.linked(self, id);
      if (now !== before.get(id)) this.#emitLinkEvent(self, id, now ? "up" : "down", reason);
      if (!now) this.#exchangeHellos(self, id);
    }
  }

  #canDeliver(from: MemberId, to: MemberId): boolean {
    return (
      !this.#cut.has(`${from}>${to}`) &&
      isSameIncarnation(this.#nodes.get(from)?.cluster ?? null, this.#nodes.get(to)?.cluster ?? null)
    );
  }

  #generations(from: MemberId, to: MemberId): string {
    return `${this.#nodes.get(from)?.generation ?? 0} ${this.#nodes.get(to)?.generation ?? 0}`;
  }

  /** Agents that reject each other still exchange hello messages if the network connects them. */
  #exchangeHellos(a: MemberId, b: MemberId): void {
    if (!this.open(a, b)) return;
    for (const [self, peer] of [
      [a, b],
      [b, a],
    ] as const) {
      const ours = this.#nodes.get(self)?.cluster ?? null;
      const theirs = this.#nodes.get(peer)?.cluster ?? null;
      if (ours === null || theirs === null || ours.clusterId !== theirs.clusterId) continue;
      const { incarnation, lineage } = theirs;
      const diverged = incarnation === ours.incarnation && lineage !== ours.lineage;
      if (diverged) this.#nodes.get(self)?.emit({ type: "apart", peer, incarnation });
      if (incarnation > ours.incarnation)
        this.#nodes.get(self)?.emit({ type: "outlived", peer, incarnation });
    }
  }

  peersOf(id: MemberId): MemberId[] {
    return [...this.#nodes.keys()].filter((other) => other !== id && this.linked(id, other));
  }

  /** Queues a message. Returns false if there is no link, like a transport without a connection. */
  post(message: MeshMessage, deliver: (node: FakeTransport, body: Wire) => void): boolean {
    const { from, to, name } = message;
    if (!this.#nodes.has(to) || !this.#canDeliver(from, to)) return false;
    if (this.filter !== null && !this.filter(message)) return true;
    const text = JSON.stringify(message.body); // Serialize so that the receiver gets a copy.
    const frame: Frame = {
      from,
      to,
      name,
      generations: this.#generations(from, to),
      deliver: (node) => deliver(node, JSON.parse(text) as Wire),
    };
    if (this.latencyMs > 0) void this.#clock.sleep(this.latencyMs).then(() => this.#deliver(frame));
    else this.#enqueue(frame);
    return true;
  }

  #enqueue(frame: Frame): void {
    this.#queue.push(frame);
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      const frames = this.#queue;
      this.#queue = [];
      for (const each of frames) this.#deliver(each);
    });
  }

  #deliver(frame: Frame): void {
    const node = this.#nodes.get(frame.to);
    if (node === undefined || !this.#canDeliver(frame.from, frame.to)) return;
    if (this.#generations(frame.from, frame.to) !== frame.generations) return;
    this.delivered += 1;
    frame.deliver(node);
  }

  #emitLinkEvent(a: MemberId, b: MemberId, type: "up" | "down", reason = "cut"): void {
    for (const [self, peer] of [
      [a, b],
      [b, a],
    ] as const) {
      const other = this.#nodes.get(peer);
      if (other === undefined) continue;
      const event: PeerEvent =
        type === "up" ? { type, peer, hello: this.#hello(other) } : { type, peer, reason };
      this.#nodes.get(self)?.emit(event);
    }
  }

  #hello({ cluster }: FakeTransport): Hello {
    return {
      ...(cluster ?? { clusterId: "fake", incarnation: 1 }),
      protocol: 1,
      software: "test",
      clockMs: this.#clock.now(),
      heardAtMs: this.#clock.now(),
      meshAddrs: [],
    };
  }
}

/** One agent's end of a FakeMesh. */
export class FakeTransport implements Transport {
  readonly self: MemberId;
  readonly streams: FakeStreams;
  readonly #mesh: FakeMesh;
  readonly #clock: Clock;
  readonly #messages = new Map<string, (from: MemberId, body: Wire) => void>();
  readonly #methods = new Map<string, (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>>();
  readonly #listeners = new Set<(event: PeerEvent) => void>();
  readonly #closed = new AbortController();
  readonly #lastReceivedMs = new Map<MemberId, number>();
  /** Pending requests: maps the callback that fails a request to the peer it was sent to. */
  readonly #pendingRequests = new Map<() => void, MemberId>();
  members: readonly PeerAddresses[] = [];
  /** The peers that this agent maintains links to, or null for all. */
  links: ReadonlySet<MemberId> | null = null;
  cluster: ClusterIncarnation | null = null;
  /** Number of times that this agent has changed its cluster or incarnation. */
  generation = 0;

  constructor(self: MemberId, mesh: FakeMesh, clock: Clock) {
    this.self = self;
    this.streams = mesh.streams;
    this.#mesh = mesh;
    this.#clock = clock;
  }

  send(to: MemberId, _stream: StreamClass, topic: string, body: Wire): boolean {
    if (this.#closed.signal.aborted || !this.#mesh.isLinkRequested(this.self, to)) return false;
    const { self } = this;
    return this.#mesh.post({ from: self, to, name: topic, body }, (node, received) => {
      node.#lastReceivedMs.set(self, node.#clock.monotonicMs());
      node.#messages.get(topic)?.(self, received);
    });
  }

  onMessage(topic: string, handler: (from: MemberId, body: Wire) => void): void {
    if (this.#messages.has(topic)) throw new Error(`two handlers for ${topic}`);
    this.#messages.set(topic, handler);
  }

  async request(
    to: MemberId,
    _stream: StreamClass,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire> {
    options.signal?.throwIfAborted();
    const response = Promise.withResolvers<Wire>();
    const ended = new AbortController();
    const sent =
      !this.#closed.signal.aborted &&
      this.#mesh.post({ from: this.self, to, name: method, body }, (node, received) => {
        node.#lastReceivedMs.set(this.self, node.#clock.monotonicMs());
        void node.#respond(this.self, method, received, response, ended.signal);
      });
    if (!sent) throw new AppError("peer_unreachable", { peer: to });
    const stop = (): void => response.reject(options.signal?.reason);
    const gone = (): void => response.reject(new AppError("peer_timeout", { peer: to }));
    this.#pendingRequests.set(gone, to);
    options.signal?.addEventListener("abort", stop, { once: true });
    void this.#clock.sleep(options.timeoutMs, ended.signal).then(
      () => response.reject(new AppError("peer_timeout", { peer: to })),
      () => undefined,
    );
    try {
      return await response.promise;
    } finally {
      options.signal?.removeEventListener("abort", stop);
      this.#pendingRequests.delete(gone);
      ended.abort();
    }
  }

  onRequest(
    method: string,
    handler: (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>,
  ): void {
    if (this.#methods.has(method)) throw new Error(`two handlers for ${method}`);
    this.#methods.set(method, handler);
  }

  connected(): readonly MemberId[] {
    return this.#closed.signal.aborted ? [] : this.#mesh.peersOf(this.self);
  }

  refusing(): readonly MemberId[] {
    const connected = new Set(this.connected());
    const kept = this.members.map(({ peer }) => peer).filter((peer) => this.links?.has(peer) ?? true);
    return kept.filter((peer) => peer !== this.self && !connected.has(peer));
  }

  async isResponsive(peer: MemberId): Promise<boolean> {
    return this.connected().includes(peer);
  }

  dropIfUnresponsive(): void {
    // Nothing to check: fake links report their state changes immediately.
  }

  lastReceivedMsAgo(peer: MemberId): number {
    if (!this.connected().includes(peer)) return Infinity;
    return this.#clock.monotonicMs() - (this.#lastReceivedMs.get(peer) ?? -Infinity);
  }

  onPeer(listener: (event: PeerEvent) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => this.#listeners.delete(listener) };
  }

  replicas(members: readonly PeerAddresses[]): void {
    this.members = members;
  }

  setLinks(peers: ReadonlySet<MemberId> | null): void {
    this.#mesh.reconfigure(this, () => (this.links = peers), "unused");
  }

  setCluster(cluster: ClusterIncarnation | null): void {
    this.#mesh.reconfigure(this, () => {
      if (!isSameIncarnation(this.cluster, cluster)) this.generation += 1;
      this.cluster = cluster;
    });
  }

  emit(event: PeerEvent): void {
    if (event.type === "down") {
      for (const [gone, peer] of this.#pendingRequests) if (peer === event.peer) gone();
    }
    for (const listener of this.#listeners) listener(event);
  }

  close(): void {
    this.#closed.abort(new Error("the transport is closed"));
  }

  async #respond(
    from: MemberId,
    method: string,
    body: Wire,
    response: PromiseWithResolvers<Wire>,
    callerSignal: AbortSignal,
  ): Promise<void> {
    const { self } = this;
    const reply = (outcome: Wire, settle: (received: Wire) => void): void => {
      if (this.#closed.signal.aborted) return;
      this.#mesh.post({ from: self, to: from, name: "answer", body: outcome }, (_node, received) =>
        settle(received),
      );
    };
    const handler = this.#methods.get(method);
    const serving = new AbortController();
    const stop = (): void => serving.abort();
    const ends = [this.#closed.signal, callerSignal];
    for (const end of ends) end.addEventListener("abort", stop, { once: true });
    if (ends.some(({ aborted }) => aborted)) stop();
    try {
      if (handler === undefined) throw new AppError("peer_refused", { peer: self, reason: "no such method" });
      const result = await handler(from, body, serving.signal).finally(() => {
        for (const end of ends) end.removeEventListener("abort", stop);
      });
      reply(result, response.resolve);
    } catch (error) {
      const refusal = (
        error instanceof AppError ? error : new AppError("internal_error", { incident: randomUUID() })
      ).toRefusal();
      reply(refusal as unknown as Wire, () => response.reject(AppError.of(refusal)));
    }
  }
}

/** An agent with no cluster set matches every cluster, because most tests have only one. */
function isSameIncarnation(a: ClusterIncarnation | null, b: ClusterIncarnation | null): boolean {
  if (a === null || b === null) return true;
  return a.clusterId === b.clusterId && a.incarnation === b.incarnation && a.lineage === b.lineage;
}

function pairs(from: readonly MemberId[], to: readonly MemberId[]): [MemberId, MemberId][] {
  return from.flatMap((a) => to.filter((b) => b !== a).map((b): [MemberId, MemberId] => [a, b]));
}
