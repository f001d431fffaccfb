import type { ProcessLifetime } from "./process-lifetime.ts";
import type { Link, SimNet } from "./network.ts";
import type { SimJoinChannels } from "./join-channels.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type {
  Hello,
  PeerAddresses,
  PeerEvent,
  NonMemberChannel,
  JoinTransport,
  StreamClass,
  Transport,
  Wire,
} from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** How long a temporary link stays open, as in the real mesh. */
const IDLE_MS = 30_000;
const DIAL_POLL_MS = 50;
/** How long a reachability probe waits for a link. */
const PROBE_TIMEOUT_MS = 1000;

interface PendingRequest {
  readonly to: MemberId;
  readonly resolve: (body: Wire) => void;
  readonly reject: (error: Error) => void;
}

type RpcResponse = { readonly id: number } & ({ readonly b: Wire } | { readonly e: Refusal });

type ClusterIncarnation = NonNullable<Parameters<Transport["setCluster"]>[0]>;

interface Deps {
  readonly net: SimNet;
  readonly strangers: SimJoinChannels;
  readonly life: ProcessLifetime;
  readonly clock: Clock;
}

/** One process's simulated transport. Like the mesh, it admits only members of the same cluster and incarnation. */
export class SimTransport implements Transport, JoinTransport {
  readonly self: MemberId;
  readonly life: ProcessLifetime;
  readonly #deps: Deps;
  readonly #address: string;
  readonly #up = new Map<MemberId, Link>();
  readonly #topics = new Map<string, (from: MemberId, body: Wire) => void>();
  readonly #methods = new Map<string, (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>>();
  readonly #listeners = new Set<(event: PeerEvent) => void>();
  readonly #pending = new Map<number, PendingRequest>();
  readonly #lastReceivedMs = new Map<MemberId, number>();
  readonly #serving = new Map<AbortController, MemberId>();
  #members: ReadonlySet<MemberId> = new Set();
  #persistentPeers: ReadonlySet<MemberId> | null = null;
  /** Expiry times of temporary links to peers without a persistent link. */
  readonly #calledUntilMs = new Map<MemberId, number>();
  #cluster: ClusterIncarnation | null = null;
  #requests = 0;

  constructor(deps: Deps, options: { readonly self: MemberId; readonly address: string }) {
    this.#deps = deps;
    this.life = deps.life;
    this.self = options.self;
    this.#address = options.address;
  }

  send(to: MemberId, stream: StreamClass, topic: string, body: Wire): boolean {
    if (this.life.dies("network") || !this.#up.has(to)) return false;
    const { self } = this;
    this.#deps.net.transmit(self, to, stream, topic, body, (node, received) => {
      node.#lastReceivedMs.set(self, node.#deps.clock.monotonicMs());
      node.#topics.get(topic)?.(self, received);
    });
    return true;
  }

  onMessage(topic: string, handler: (from: MemberId, body: Wire) => void): void {
    if (this.#topics.has(topic)) throw new Error(`broken: two handlers for ${topic}`);
    this.#topics.set(topic, handler);
  }

  async request(
    to: MemberId,
    stream: StreamClass,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire> {
    const { signal, timeoutMs } = options;
    signal?.throwIfAborted();
    if (!this.#isPersistent(to)) await this.#dial(to, timeoutMs);
    if (!this.#up.has(to)) throw new AppError("peer_unreachable", { peer: to });
    this.#requests += 1;
    const id = this.#requests;
    const { self } = this;
    const { promise, resolve, reject } = Promise.withResolvers<Wire>();
    this.#pending.set(id, { to, resolve, reject });
    const stop = (): void => reject(signal?.reason as Error);
    signal?.addEventListener("abort", stop, { once: true });
    this.life.after(timeoutMs, () => reject(new AppError("peer_timeout", { peer: to })));
    if (!this.life.dies("network")) {
      this.#deps.net.transmit(self, to, stream, method, body, (node, received) => {
        node.#lastReceivedMs.set(self, node.#deps.clock.monotonicMs());
        void node.#respond(this, stream, method, id, received);
      });
    }
    try {
      return await promise;
    } finally {
      signal?.removeEventListener("abort", stop);
      this.#pending.delete(id);
    }
  }

  onRequest(
    method: string,
    handler: (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>,
  ): void {
    if (this.#methods.has(method)) throw new Error(`broken: two handlers for ${method}`);
    this.#methods.set(method, handler);
  }

  connected(): readonly MemberId[] {
    return [...this.#up.keys()];
  }

  refusing(): readonly MemberId[] {
    return this.missingLinks();
  }

  async isResponsive(peer: MemberId): Promise<boolean> {
    if (!this.#isPersistent(peer)) await this.#dial(peer, PROBE_TIMEOUT_MS);
    return this.#up.has(peer) && this.admits(peer) && this.#deps.net.node(peer)?.admits(this.self) === true;
  }

  dropIfUnresponsive(): void {
    // No-op: a simulated link has no backoff to wait out after a partition heals.
  }

  lastReceivedMsAgo(peer: MemberId): number {
    if (!this.#up.has(peer)) return Infinity;
    return this.#deps.clock.monotonicMs() - (this.#lastReceivedMs.get(peer) ?? -Infinity);
  }

  onPeer(listener: (event: PeerEvent) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  replicas(members: readonly PeerAddresses[]): void {
    this.#members = new Set(members.map(({ peer }) => peer));
  }

  setLinks(peers: ReadonlySet<MemberId> | null): void {
    this.#persistentPeers = peers;
  }

  setCluster(cluster: ClusterIncarnation | null): void {
    this.#cluster = cluster;
  }

  get streams(): JoinTransport["streams"] {
    return this.#deps.strangers.streams;
  }

  openJoin({ peer }: PeerAddresses, signal: AbortSignal): Promise<NonMemberChannel> {
    return this.#deps.strangers.open(this, peer, signal);
  }

  onJoin(handler: (channel: NonMemberChannel) => Promise<void>): void {
    this.#deps.strangers.listen(this, handler);
  }

  listenAddrs(): readonly string[] {
    return [`/ip4/${this.#address}/tcp/9444`];
  }

  // ---- Methods called by the simulated network

  needsLink(peer: MemberId): boolean {
    return this.#isPersistent(peer) || (this.#calledUntilMs.get(peer) ?? 0) > this.#deps.clock.monotonicMs();
  }

  /** Returns the members to which a link is needed but not established. */
  missingLinks(): readonly MemberId[] {
    const some =
      this.#persistentPeers === null
        ? this.#members
        : [...this.#persistentPeers, ...this.#calledUntilMs.keys()];
    return [...some].filter(
      (peer) => !this.#up.has(peer) && peer !== this.self && this.#members.has(peer) && this.needsLink(peer),
    );
  }

  /** Returns whether frames from the peer are accepted. */
  admits(peer: MemberId): boolean {
    const other = this.#deps.net.node(peer);
    if (other === null || this.#cluster === null || other.#cluster === null) return false;
    const { clusterId, incarnation, lineage } = this.#cluster;
    const same =
      other.#cluster.clusterId === clusterId &&
      other.#cluster.incarnation === incarnation &&
      other.#cluster.lineage === lineage;
    return same && this.#members.has(peer);
  }

  /** Returns whether `other` is a known member with a later incarnation of the same cluster. */
  outlivedBy(other: SimTransport): boolean {
    if (other.#cluster === null || this.#cluster?.clusterId !== other.#cluster.clusterId) return false;
    return other.#cluster.incarnation > this.#cluster.incarnation && this.#members.has(other.self);
  }

  /** Simulates dialing a peer with a later incarnation, receiving its hello and being rejected. */
  refusedBy(other: SimTransport): void {
    if (!this.outlivedBy(other)) return;
    const { incarnation } = other.hello();
    this.#emit({ type: "outlived", peer: other.self, incarnation });
  }

  hello(): Hello {
    const clockMs = this.#deps.clock.now();
    const { clusterId = "", incarnation = 0, lineage } = this.#cluster ?? {};
    return {
      clusterId,
      incarnation,
      ...(lineage === undefined ? {} : { lineage }),
      protocol: 1,
      software: "simulation",
      clockMs,
      heardAtMs: clockMs,
      meshAddrs: this.listenAddrs(),
    };
  }

  /** Registers a new connection, replacing an older one whose failure has not been detected yet. */
  up(other: SimTransport, link: Link): void {
    const peer = other.self;
    const before = this.#up.get(peer);
    if (before !== undefined) this.down(peer, before, "replaced");
    this.#up.set(peer, link);
    this.#emit({ type: "up", peer, hello: other.hello() });
  }

  down(peer: MemberId, link: Link, reason: string): void {
    if (this.#up.get(peer) !== link) return;
    this.#up.delete(peer);
    for (const { to, reject } of this.#pending.values()) {
      if (to === peer) reject(new AppError("peer_timeout", { peer }));
    }
    for (const [served, requester] of this.#serving) if (requester === peer) served.abort(new Error("gone"));
    this.#emit({ type: "down", peer, reason });
  }

  #isPersistent(peer: MemberId): boolean {
    return this.#persistentPeers?.has(peer) ?? true;
  }

  /** Requests a temporary link. Resolves when it is up or the timeout expires. */
  async #dial(peer: MemberId, timeoutMs: number): Promise<void> {
    const { clock } = this.#deps;
    const fromMs = clock.monotonicMs();
    this.#calledUntilMs.set(peer, fromMs + IDLE_MS);
    while (!this.#up.has(peer) && clock.monotonicMs() - fromMs < timeoutMs) await clock.sleep(DIAL_POLL_MS);
  }

  #emit(event: PeerEvent): void {
    for (const listener of this.#listeners) listener(event);
  }

  async #respond(
    requester: SimTransport,
    stream: StreamClass,
    method: string,
    id: number,
    body: Wire,
  ): Promise<void> {
    const from = requester.self;
    const serving = new AbortController();
    this.#serving.set(serving, from);
    let response: RpcResponse;
    try {
      const handler = this.#methods.get(method);
      if (handler === undefined)
        throw new AppError("peer_refused", { peer: this.self, reason: "no such method" });
      response = { id, b: await handler(from, body, serving.signal) };
    } catch (error) {
      const appError =
        error instanceof AppError ? error : new AppError("internal_error", { incident: "simulated" });
      response = { id, e: appError.toRefusal() };
    } finally {
      this.#serving.delete(serving);
    }
    if (this.life.dies("network")) return;
    this.#deps.net.transmit(
      this.self,
      from,
      stream,
      `${method} answer`,
      response as Wire,
      (node, received) => {
        // Drop the response if the requester has restarted, as a closed connection would.
        if (node === requester) node.#onResponse(received as unknown as RpcResponse);
      },
    );
  }

  #onResponse(response: RpcResponse): void {
    const pending = this.#pending.get(response.id);
    if ("e" in response) pending?.reject(AppError.of(response.e));
    else pending?.resolve(response.b);
  }
}
