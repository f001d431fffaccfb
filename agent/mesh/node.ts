import { type Libp2p, createLibp2p } from "libp2p";
import type { Logger, MultiaddrConnection } from "@libp2p/interface";
import type { MeshIdentity } from "./identity.ts";
import { noise, type NoiseComponents } from "@libp2p/noise";
import { tcp } from "@libp2p/tcp";
import { yamux } from "@libp2p/yamux";
import { MEMBERS_MAX } from "#shared/lib/limits.ts";
import { meshCrypto } from "./cipher.ts";
import { sourceOfCaller } from "./addresses.ts";
import { Handshakes } from "./handshakes.ts";
import { inOnePiece } from "./fewer-packets.ts";
import { limitStranger } from "./stranger-budget.ts";

const DAY_MS = 86_400_000;

/** Two per pair while both sides dial at once, and some for strangers. */
const CONNECTIONS_MAX = 2 * MEMBERS_MAX + 256;
/** Streams one peer may have open on a connection: control, bulk, join, and those still being negotiated. */
const STREAMS_MAX = 8;
/**
 * Longest from an accepted socket to a known peer id, and for naming a stream's protocol. When many agents start on one machine, or call one
 * at the same time, a handshake waits for its turn: whoever gives up begins anew, and all work so far was for nothing. Milliseconds.
 */
export const HANDSHAKE_MS_MAX = 15_000;

/**
 * libp2p makes loggers for each connection and stream and calls them some twenty times for each message, whether anybody listens or not. What an
 * operator has to know of a connection the mesh says itself.
 */
const SILENT: Logger = Object.assign(() => undefined, {
  enabled: false,
  error: () => undefined,
  trace: () => undefined,
  newScope: () => SILENT,
});

/** libp2p, and what the mesh asks of it beyond its interface. */
export type MeshNode = Libp2p<{
  /**
   * Where the listeners are: `/ip4/10.0.0.1/tcp/9444`, wildcards resolved. `getMultiaddrs` leaves out every public address until other
   * peers have confirmed it, which nobody does here.
   */
  readonly listening: () => readonly string[];
}>;

/**
 * libp2p as the mesh needs it, not started. What is set here are the defaults that would close, limit or delay what a mesh
 * of long-lived streams behind few addresses does; membership alone judges who is alive, so nothing else may hang up.
 */
export async function createNode(options: {
  readonly identity: MeshIdentity;
  /** Multiaddrs to listen on. */
  readonly listen: readonly string[];
  readonly handshakesMax: number;
  readonly isMember: (peer: string) => boolean;
  /** Asked once the peer id of a caller is proven; true cuts it off. `source`: see sourceOfAddress. */
  readonly refuses: (peer: string, source: string) => boolean;
}): Promise<MeshNode> {
  const handshakes = new Handshakes(options.handshakesMax);
  const peers = new WeakMap<MultiaddrConnection, string>();
  return createLibp2p({
    start: false,
    logger: { forComponent: () => SILENT },
    privateKey: options.identity.privateKey,
    addresses: { listen: [...options.listen] },
    services: {
      listening:
        ({ transportManager }) =>
        () =>
          transportManager.getAddrs().map((address) => address.toString()),
    },
    transports: [tcp({ inboundSocketInactivityTimeout: DAY_MS, outboundSocketInactivityTimeout: DAY_MS })],
    connectionEncrypters: [
      (components: NoiseComponents) => inOnePiece(noise({ crypto: meshCrypto })(components)),
    ],
    streamMuxers: [
      yamux({
        maxInboundStreams: STREAMS_MAX,
        maxOutboundStreams: STREAMS_MAX,
        streamOptions: { inactivityTimeout: DAY_MS },
        // Links beat by themselves, and only where nothing else is said. Yamux would ping each peer from both ends.
        enableKeepAlive: false,
      }),
    ],
    connectionMonitor: { enabled: false },
    connectionManager: {
      maxConnections: CONNECTIONS_MAX,
      // All agents of a site may come from one address at once: behind NAT, or after a power cut.
      inboundConnectionThreshold: Number.POSITIVE_INFINITY,
      // Handshakes counts them by address.
      maxIncomingPendingConnections: Number.POSITIVE_INFINITY,
      maxParallelDials: 128,
      maxDialQueueLength: CONNECTIONS_MAX,
      addressDialTimeout: HANDSHAKE_MS_MAX,
      inboundUpgradeTimeout: HANDSHAKE_MS_MAX,
      inboundStreamProtocolNegotiationTimeout: HANDSHAKE_MS_MAX,
      outboundStreamProtocolNegotiationTimeout: HANDSHAKE_MS_MAX,
      // The mesh dials its members by itself, for life; libp2p's own attempts give up.
      reconnectRetries: 0,
      // The caller has put the addresses in order.
      addressSorter: () => 0,
    },
    connectionGater: {
      denyDialMultiaddr: () => false,
      denyInboundConnection: (caller) => {
        limitStranger(caller, () => options.isMember(peers.get(caller) ?? ""));
        return !handshakes.begin(caller);
      },
      denyInboundEncryptedConnection: (peer, caller) =>
        options.refuses(peer.toString(), sourceOfCaller(caller)),
      denyInboundUpgradedConnection: (peer, caller) => {
        peers.set(caller, peer.toString());
        handshakes.end(caller);
        return false;
      },
    },
  });
}
