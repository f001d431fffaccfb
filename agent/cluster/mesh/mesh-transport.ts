import type { Connection, Stream } from "@libp2p/interface";
import { raceTimeout, raceAbort } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import type {
  PeerAddresses,
  PeerEvent,
  NonMemberChannel,
  JoinTransport,
  StreamClass,
  Transport,
  Wire,
} from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { MeshIdentity } from "./peer-key.ts";
import type { Link } from "./peer-link.ts";
import { type PeerDeps, Peer } from "./peer-connection-manager.ts";
import {
  type WireHello,
  BULK_PROTOCOL,
  CONTROL_PROTOCOL,
  JOIN_PROTOCOL,
  STREAM_PROTOCOLS,
} from "./wire-protocol.ts";
import { randomInt, randomUUID } from "node:crypto";
import { AppError } from "#shared/errors/app-error.ts";
import { assert } from "#shared/lib/assert.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { HOST_ADDRESSES_MAX, MESH_HANDSHAKES_MAX } from "#shared/lib/limits.ts";
import { Prng } from "#shared/lib/prng.ts";
import { MESH_PROTOCOL_VERSION } from "#shared/lib/version-constants.ts";
import { listenMultiaddr, notListening, reachableAddrs } from "./multiaddrs.ts";
import { DialQueue } from "./dial-queue.ts";
import { PeerDiscovery } from "./peer-discovery.ts";
import { MeshHandlers, type MessageHandler, type RequestHandler } from "./message-dispatch-table.ts";
import { sourceAddressFor } from "#agent/lib/source-address.ts";
import { JoinChannel } from "./join-channel.ts";
import { InboundLimiter } from "./inbound-connection-limiter.ts";
import { createLibp2pNode, type MeshNode } from "./libp2p-node.ts";
import { createDiscoveryMethods, type DiscoveryOptions } from "./discovery-methods.ts";
import { peerUnreachableError } from "./dial-errors.ts";
import { MeshStreams } from "./byte-streams.ts";
import { Dialer } from "./dialer.ts";

const PROTOCOLS: Record<StreamClass, string> = { control: CONTROL_PROTOCOL, bulk: BULK_PROTOCOL };

interface MeshDeps {
  readonly log: Log;
  readonly clock: Clock;
  readonly identity: MeshIdentity;
}

interface MeshOptions extends DiscoveryOptions {
  readonly listen: readonly SocketAddress[];
  /** Addresses advertised instead of the listen addresses, for hosts behind NAT. */
  readonly advertise?: readonly SocketAddress[];
  readonly software: string;
  /** Maximum concurrent inbound handshakes. Defaults to `MESH_HANDSHAKES_MAX`. */
  readonly handshakesMax?: number;
}

/**
 * The libp2p mesh transport. One instance lasts for the whole process; while the host is not in a cluster it has no
 * members and serves only the join protocol.
 */
export class Mesh implements Transport, JoinTransport {
  readonly self: MemberId;
  readonly streams: MeshStreams;
  readonly #deps: MeshDeps;
  readonly #options: MeshOptions;
  readonly #handlers: MeshHandlers;
  readonly #peerDeps: PeerDeps;
  readonly #inbound = new InboundLimiter();
  readonly #peers = new Map<MemberId, Peer>();
  readonly #listeners = new Set<(event: PeerEvent) => void>();
  readonly #boot = randomUUID();
  readonly #dialer = new Dialer(() => this.#node);
  #bound: readonly string[] = [];
  #node: MeshNode | null = null;
  #discovery: PeerDiscovery | null = null;
  #cluster: Parameters<Transport["setCluster"]>[0] = null;
  /** Peers with a persistent link; null means all members. */
  #persistentPeers: ReadonlySet<MemberId> | null = null;
  #joinHandler: ((channel: NonMemberChannel) => Promise<void>) | null = null;

  constructor(deps: MeshDeps, options: MeshOptions) {
    this.#deps = deps;
    this.#options = options;
    this.self = deps.identity.peerId;
    this.#handlers = new MeshHandlers({ log: deps.log }, { self: this.self });
    this.#peerDeps = {
      self: this.self,
      clock: deps.clock,
      log: deps.log,
      prng: new Prng(randomInt(2 ** 32)),
      handlers: this.#handlers,
      dialQueue: new DialQueue(deps),
      hello: () => this.#hello(),
      dial: (...args) => this.#dialer.dial(...args),
      openStream: (connection, kind) => connection.newStream(PROTOCOLS[kind]),
      emit: (event) => this.#emit(event),
    };
    const linkTo = async (id: MemberId) => (await this.#peers.get(id)?.connectIfNeeded()) ?? null;
    this.streams = new MeshStreams({ ...this.#peerDeps, linkTo });
  }

  /** Starts listening for mesh connections. Throws `config_error` if an address cannot be listened on. */
  async start(): Promise<void> {
    assert(this.#node === null, "a mesh is started once");
    this.#bound = this.#options.listen.map(listenMultiaddr);
    const node = await createLibp2pNode({
      identity: this.#deps.identity,
      listen: this.#bound,
      handshakesMax: this.#options.handshakesMax ?? MESH_HANDSHAKES_MAX,
      isMember: (peer) => this.#peers.has(peer),
      refuses: (peer, source) => !this.#inbound.hasCapacity(source) && !this.#peers.has(peer),
    });
    node.addEventListener("connection:open", ({ detail }) => this.#connectionOpened(detail));
    node.addEventListener("connection:close", ({ detail }) => this.#connectionClosed(detail));
    const limits = { maxInboundStreams: 1, maxOutboundStreams: 1 };
    for (const kind of ["control", "bulk"] as const)
      await node.handle(
        PROTOCOLS[kind],
        (stream, connection) => this.#admit(connection)?.takeStream(connection, kind, stream),
        limits,
      );
    for (const role of ["reader", "sender"] as const) {
      const accept = (stream: Stream, connection: Connection): void => {
        const isAdmitted =
          (role === "reader" && this.#admitToOffer(connection)) || this.#admit(connection) !== null;
        if (isAdmitted) this.streams.channels.accept(role, connection, stream);
      };
      await node.handle(STREAM_PROTOCOLS[role], accept, limits);
    }
    await node.handle(JOIN_PROTOCOL, (...args) => this.#joinStream(...args), limits);
    try {
      await node.start();
    } catch (error) {
      const rule = `cannot listen: ${listenCause(error)}`;
      throw new AppError("config_error", { field: "mesh_listen", rule });
    }
    const missing = notListening(this.#bound, node.services.listening());
    if (missing.length > 0) {
      await node.stop();
      const rule = `cannot listen on ${missing.join(", ")}: the address does not belong to this host, or the port is in use`;
      throw new AppError("config_error", { field: "mesh_listen", rule });
    }
    this.#node = node;
    this.#deps.log.info({ peer: this.self, addresses: this.listenAddrs() }, "mesh is listening");
    for (const peer of this.#peers.values()) peer.scheduleDial();
    this.#discovery = this.#startDiscovery();
  }

  async close(): Promise<void> {
    const node = this.#node;
    this.#node = null;
    this.#discovery?.[Symbol.dispose]();
    for (const peer of this.#peers.values()) peer.close("stopping");
    for (const id of this.#peers.keys()) this.streams.endAllOf(id);
    this.#peers.clear();
    this.#inbound.close();
    await node?.stop();
  }

  send(to: MemberId, stream: StreamClass, topic: string, body: Wire): boolean {
    return this.#peers.get(to)?.link?.send(stream, topic, body) ?? false;
  }

  onMessage(topic: string, handler: MessageHandler): void {
    this.#handlers.onMessage(topic, handler);
  }

  async request(
    to: MemberId,
    stream: StreamClass,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire> {
    options.signal?.throwIfAborted();
    const endMs = this.#deps.clock.monotonicMs() + options.timeoutMs;
    const link = this.#peers.get(to)?.link ?? (await this.#openTemporaryLink(to, options));
    if (link === null) throw new AppError("peer_unreachable", { peer: to });
    const timeoutMs = Math.max(0, endMs - this.#deps.clock.monotonicMs());
    return link.request(stream, method, body, { ...options, timeoutMs });
  }

  onRequest(method: string, handler: RequestHandler): void {
    this.#handlers.onRequest(method, handler);
  }

  connected(): readonly MemberId[] {
    return [...this.#peers.values()].filter(({ link }) => link !== null).map(({ id }) => id);
  }

  refusing(): readonly MemberId[] {
    return [...this.#peers.values()].filter(({ isRefusing }) => isRefusing).map(({ id }) => id);
  }

  /** Returns the members that were refused as too old and have not connected since, with their agents' versions. */
  tooOld(): ReadonlyMap<MemberId, string> {
    const peers = this.#peers.values();
    return new Map(
      peers.flatMap(({ id, tooOldVersion }) => (tooOldVersion === null ? [] : [[id, tooOldVersion]])),
    );
  }

  lastReceivedMsAgo(peer: MemberId): number {
    return this.#peers.get(peer)?.link?.lastReceivedMsAgo ?? Infinity;
  }

  async isResponsive(peer: MemberId): Promise<boolean> {
    return (await this.#peers.get(peer)?.isResponsive()) ?? false;
  }

  dropIfUnresponsive(peer: MemberId): void {
    void this.#peers.get(peer)?.dropIfUnresponsive();
  }

  onPeer(listener: (event: PeerEvent) => void): Disposable {
    this.#listeners.add(listener);
    return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
  }

  replicas(members: readonly PeerAddresses[]): void {
    const desired = new Map(members.map((member) => [member.peer, member.meshAddrs]));
    desired.delete(this.self);
    for (const [id, peer] of this.#peers) {
      if (desired.has(id)) continue;
      this.#peers.delete(id);
      peer.close("not_a_member");
      this.streams.endAllOf(id);
    }
    for (const [id, addresses] of desired) {
      let peer = this.#peers.get(id);
      if (peer === undefined) {
        peer = new Peer(this.#peerDeps, { id, isPersistent: this.#persistentPeers?.has(id) ?? true });
        this.#peers.set(id, peer);
      }
      peer.setAddresses(addresses);
    }
    this.#discovery?.wake();
  }

  setLinks(peers: ReadonlySet<MemberId> | null): void {
    this.#persistentPeers = peers;
    for (const peer of this.#peers.values()) peer.setPersistent(peers?.has(peer.id) ?? true);
    this.#discovery?.wake();
  }

  setCluster(cluster: Parameters<Transport["setCluster"]>[0]): void {
    const before = this.#cluster;
    const same =
      cluster?.clusterId === before?.clusterId &&
      cluster?.incarnation === before?.incarnation &&
      cluster?.lineage === before?.lineage;
    if (same) return;
    this.#cluster = cluster;
    for (const peer of this.#peers.values()) peer.restart("cluster_changed");
    for (const id of this.#peers.keys()) this.streams.endAllOf(id);
  }

  async openJoin(target: PeerAddresses, signal: AbortSignal): Promise<NonMemberChannel> {
    try {
      const connection = await this.#dialer.dial(target.peer, target.meshAddrs, signal);
      try {
        const stream = await connection.newStream(JOIN_PROTOCOL, { signal });
        return new JoinChannel({ connection, stream });
      } catch (error) {
        connection.abort(error instanceof Error ? error : new Error("no join stream"));
        throw error;
      }
    } catch (error) {
      this.#deps.log.info(
        { peer: target.peer, addresses: target.meshAddrs, err: error },
        "failed to open a join channel",
      );
      throw peerUnreachableError(target.peer, error);
    }
  }

  onJoin(handler: (channel: NonMemberChannel) => Promise<void>): void {
    assert(this.#joinHandler === null, "one handler of the join protocol");
    this.#joinHandler = handler;
  }

  listenAddrs(): readonly string[] {
    const advertised = this.#options.advertise ?? [];
    if (advertised.length > 0) return advertised.map(listenMultiaddr);
    return reachableAddrs(this.#bound, this.#node?.services.listening() ?? []);
  }

  readonly sourceAddressFor = sourceAddressFor;

  #hello(): WireHello | null {
    if (this.#cluster === null || this.#node === null) return null;
    const { clusterId, incarnation, lineage } = this.#cluster;
    return {
      cluster_id: clusterId,
      incarnation,
      ...(lineage === undefined ? {} : { lineage }),
      protocol: MESH_PROTOCOL_VERSION,
      software: this.#options.software,
      clock_ms: this.#deps.clock.now(),
      mesh_addrs: this.listenAddrs().slice(0, HOST_ADDRESSES_MAX),
      boot: this.#boot,
    };
  }

  /** Opens a temporary link to a member without a persistent one. Null on failure or timeout; rejects on abort. */
  async #openTemporaryLink(
    to: MemberId,
    { timeoutMs, signal }: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Link | null> {
    const peer = this.#peers.get(to);
    if (peer === undefined || peer.isMissing) return null;
    const link = peer.connectIfNeeded();
    return raceTimeout(this.#deps.clock, timeoutMs, signal ? raceAbort(link, signal) : link, () => null);
  }

  #startDiscovery(): PeerDiscovery {
    const { log, clock } = this.#deps;
    const { self, prng } = this.#peerDeps;
    const hint = (id: MemberId, address: string): void => {
      const peer = this.#peers.get(id);
      peer?.hint(address);
      // With no links at all, connect to any member found: it has the addresses of the others.
      if (this.connected().length === 0) void peer?.connectIfNeeded();
    };
    const hasMissingPeers = (): boolean => [...this.#peers.values()].some(({ isMissing }) => isMissing);
    const searches = createDiscoveryMethods({ log, self, node: () => this.#node, hint }, this.#options);
    const discovery = new PeerDiscovery({ log, clock, prng, hasMissingPeers }, { searches });
    discovery.start();
    return discovery;
  }

  #connectionOpened(connection: Connection): void {
    if (connection.direction !== "inbound") return;
    this.#inbound.track(connection, !this.#peers.has(connection.remotePeer.toString()));
  }

  #connectionClosed(connection: Connection): void {
    this.#inbound.untrack(connection);
    const { remotePeer } = connection;
    if (this.#peers.has(remotePeer.toString())) return;
    // Delete the peer from libp2p's store, which would otherwise retain every non-member that connected.
    this.#node?.peerStore.delete(remotePeer).catch((error: unknown) => {
      this.#deps.log.debug({ err: error }, "failed to remove a non-member from the peer store");
    });
  }

  /** Returns the member that dialed a connection. Aborts any other connection. */
  #admit(connection: Connection): Peer | null {
    const peer = this.#peers.get(connection.remotePeer.toString());
    if (peer === undefined || connection.direction !== "inbound") {
      connection.abort(new Error("not a member"));
      return null;
    }
    this.#inbound.untrack(connection);
    return peer;
  }

  /** Admits a non-member to which a stream is offered. Its connection keeps the limits of a join. */
  #admitToOffer(connection: Connection): boolean {
    const peer = connection.remotePeer.toString();
    if (this.#peers.has(peer) || !this.streams.hasOfferFor(peer)) return false;
    this.#inbound.startJoin(connection);
    return true;
  }

  async #joinStream(stream: Stream, connection: Connection): Promise<void> {
    const handler = this.#joinHandler;
    if (handler === null) {
      connection.abort(new Error("this agent is not accepting join requests"));
      return;
    }
    this.#inbound.startJoin(connection);
    await using channel = new JoinChannel({ connection, stream });
    try {
      await handler(channel);
    } catch (error) {
      this.#deps.log.info({ peer: channel.remote, err: error }, "join protocol exchange failed");
    }
  }

  #emit(event: PeerEvent): void {
    if (event.type === "down") this.#discovery?.wake();
    for (const listener of this.#listeners) {
      try {
        listener(event);
      } catch (error) {
        this.#deps.log.error({ peer: event.peer, err: error }, "peer listener failed"); // A listener's error must not break the link.
      }
    }
  }
}

/** Extracts the OS error (`listen EADDRINUSE: address already in use 10.0.0.1:9444`) from libp2p's message. */
function listenCause(error: unknown): string {
  const text = errorMessage(error);
  return /\blisten E[^\n]*/.exec(text)?.[0] ?? text;
}
