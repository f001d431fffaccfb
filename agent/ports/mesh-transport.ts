import type { MemberId } from "#shared/lib/ids.ts";

/** JSON as it crosses the mesh. Handlers check it against a schema before they use it. */
export type Wire =
  | null
  | boolean
  | number
  | string
  | readonly Wire[]
  | { readonly [key: string]: Wire | undefined };

/**
 * `control`: small and urgent (SWIM, votes, heartbeats, small appends, proposals). `bulk`: large (log ranges, snapshots,
 * facts). Each class is one long-lived stream per peer, so that bulk never delays control.
 */
export type StreamClass = "control" | "bulk";

/** Whom to dial, and where. Addresses are multiaddrs without the /p2p part (`/ip4/10.0.0.1/tcp/9444`). */
export interface PeerAddresses {
  readonly peer: MemberId;
  readonly meshAddrs: readonly string[];
}

/** The handshake that a peer sends when its stream opens. */
export interface Hello {
  readonly clusterId: string;
  readonly incarnation: number;
  /** Random id of the cluster's latest recovery. See `ClusterIdentity.lineage`. */
  readonly lineage?: string;
  readonly protocol: number;
  readonly software: string;
  /** The peer's wall clock on sending and the local wall clock on receipt, in epoch milliseconds. */
  readonly clockMs: number;
  readonly heardAtMs: number;
  readonly meshAddrs: readonly string[];
}

export type PeerEvent =
  | { readonly type: "up"; readonly peer: MemberId; readonly hello: Hello }
  /**
   * The connection closed. Only a hint, since membership decides who is dead. The reason `unused` means that one side
   * released the link.
   */
  | { readonly type: "down"; readonly peer: MemberId; readonly reason: string }
  /** A member connected from a later incarnation: the cluster was recovered without this host. */
  | { readonly type: "outlived"; readonly peer: MemberId; readonly incarnation: number }
  /** A member connected from a recovery of this cluster that is independent of this host's. */
  | { readonly type: "apart"; readonly peer: MemberId; readonly incarnation: number };

/** The chunks of a file or an archive. Each is valid only until the next. */
export type ByteContent = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
/** Yields a byte stream's content. An empty chunk resets the stall deadline. */
export type ByteSource = (signal: AbortSignal) => ByteContent;

/** An offer ends when it has been read or disposed, or has been unused for one to two minutes. */
export interface StreamOffer extends Disposable {
  readonly ticket: string;
}

export interface StreamReadOptions {
  /** How long the stream may deliver nothing. */
  readonly stallMs: number;
  readonly signal: AbortSignal;
}

/**
 * Moves files and archives between hosts, in streams that yield to other traffic and resume after a broken
 * connection. An ordinary request authorizes each transfer, and it or its response carries the ticket.
 */
export interface ByteStreams {
  /** Lets one peer, even a non-member, read a source once. The source starts when it is read. Throws `overloaded`. */
  offer(to: MemberId, source: ByteSource): StreamOffer;
  /**
   * Yields all offered bytes; each chunk is valid only until the next. Rejects with `peer_unreachable`, `peer_timeout`,
   * `overloaded`, `change_refused` (no such offer), or the `AppError` that the source threw. A non-member names the
   * sender with its addresses.
   */
  read(from: MemberId | PeerAddresses, ticket: string, options: StreamReadOptions): AsyncIterable<Buffer>;
}

/** The part of the mesh that moves files. */
export interface FileTransport extends Pick<Transport, "self" | "request" | "onRequest"> {
  readonly streams: ByteStreams;
}

/** The mesh network that carries messages and requests between cluster members. */
export interface Transport {
  readonly self: MemberId;
  /** Sends a one-way message. False if dropped (no connection or a full buffer); protocols retry on their own. */
  send(to: MemberId, stream: StreamClass, topic: string, body: Wire): boolean;
  /** Registers a mesh topic's only handler; a second is a defect. It must drop and log bad input, not throw. */
  onMessage(topic: string, handler: (from: MemberId, body: Wire) => void): void;
  /**
   * Sends a request and awaits the response, dialing the member if needed. Rejects with `peer_unreachable` (not sent),
   * `peer_timeout` (sent, no response), `peer_refused` (unknown method), or the `AppError` that the peer's handler
   * threw.
   */
  request(
    to: MemberId,
    stream: StreamClass,
    method: string,
    body: Wire,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<Wire>;
  /** Sets a mesh method's only handler. Errors other than `AppError` become `internal_error` with an incident id. */
  onRequest(
    method: string,
    handler: (from: MemberId, body: Wire, signal: AbortSignal) => Promise<Wire>,
  ): void;
  /** Members with a working control stream now. */
  connected(): readonly MemberId[];
  /** Returns the time since data last arrived on the peer's current connection, or Infinity if none has. */
  lastReceivedMsAgo(peer: MemberId): number;
  /** Returns members that were reachable at the last dial but refused the link. */
  refusing(): readonly MemberId[];
  /** Returns whether the member's agent responds within a second of being connected. Dials it if needed. */
  isResponsive(peer: MemberId): Promise<boolean>;
  /** Closes the connection to a member declared dead, unless it responds at once. Redialing continues. */
  dropIfUnresponsive(peer: MemberId): void;
  onPeer(listener: (event: PeerEvent) => void): Disposable;
  /** Sets the cluster's members. Other peers can use only the join protocol. */
  replicas(members: readonly PeerAddresses[]): void;
  /** Sets the members to stay connected to; null, the default, means all. Other members may still dial in. */
  setLinks(peers: ReadonlySet<MemberId> | null): void;
  /** Sets the cluster identity, or null for none. The handshake rejects other clusters and incarnations. */
  setCluster(
    cluster: { readonly clusterId: string; readonly incarnation: number; readonly lineage?: string } | null,
  ): void;
}

/** An encrypted channel to a non-member. Both peer ids are authenticated, but nothing else is trusted. */
export interface NonMemberChannel extends AsyncDisposable {
  /** The other side's proven peer id. */
  readonly remote: MemberId;
  /** Remote address used for rate limits, since peer ids are free to create. See `rateLimitKeyOf`. */
  readonly source: string;
  /** The other side's IP address. Absent on a simulated network. */
  readonly remoteAddress?: string | undefined;
  /** Sends a join protocol message. Rejects with `peer_unreachable` when the channel is closed. */
  send(body: Wire): Promise<void>;
  /** Receives the next join protocol message. Rejects with `peer_timeout` or `peer_unreachable`. */
  receive(options: { readonly timeoutMs: number; readonly signal?: AbortSignal }): Promise<Wire>;
}

/** Transport for non-members: the join protocol, and the streams that are offered through it. */
export interface JoinTransport {
  readonly streams: ByteStreams;
  /** Dials one of the addresses and opens the join protocol; the peer id must match. Rejects with peer_unreachable. */
  openJoin(target: PeerAddresses, signal: AbortSignal): Promise<NonMemberChannel>;
  /** Sets the handler of join channels. Each closes when it returns or throws, or after `JOIN_EXCHANGE_MS_MAX`. */
  onJoin(handler: (channel: NonMemberChannel) => Promise<void>): void;
  /** Addresses under which this agent's mesh listens now, wildcard resolved to the host's real addresses. */
  listenAddrs(): readonly string[];
  /** Returns this host's IP address on the route to another, or null if there is none. Absent on a simulated network. */
  sourceAddressFor?(destination: string): Promise<string | null>;
}
