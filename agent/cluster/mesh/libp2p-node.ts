import { type Libp2p, createLibp2p } from "libp2p";
import type { Logger, MultiaddrConnection } from "@libp2p/interface";
import type { MeshIdentity } from "./peer-key.ts";
import { noise, type NoiseComponents } from "@libp2p/noise";
import { tcp } from "@libp2p/tcp";
import { yamux } from "@libp2p/yamux";
import { MEMBERS_MAX } from "#shared/lib/limits.ts";
import { meshCrypto } from "./noise-cipher.ts";
import { sourceOfConnection } from "./multiaddrs.ts";
import { HandshakeLimiter } from "./handshake-limiter.ts";
import { withCoalescedWrites } from "./libp2p-tuning.ts";
import { limitNonMemberTraffic } from "./non-member-traffic-limit.ts";
import { workloadDeviceAddresses } from "#agent/lib/workload-devices.ts";

const DAY_MS = 86_400_000;

/** Connections that carry byte streams. */
export const STREAM_CHANNELS_MAX = 512;
/** Mesh connection limit: two per member, for simultaneous dials, the stream channels, and some for non-members. */
const CONNECTIONS_MAX = 2 * MEMBERS_MAX + STREAM_CHANNELS_MAX + 256;
/** Streams one peer may have open on a connection: control, bulk, join, and those still being negotiated. */
const STREAMS_MAX = 8;
/**
 * Timeout for authenticating a connection and for negotiating a stream's protocol. It is generous because handshakes
 * queue up when many agents start or dial at once, and a retry wastes the work done so far.
 */
export const HANDSHAKE_MS_MAX = 15_000;

/**
 * No-op logger for libp2p, which creates loggers per connection and stream and calls them about 20 times per message,
 * even when disabled. The mesh logs the relevant connection events itself.
 */
const NOOP_LOGGER: Logger = Object.assign(() => undefined, {
  enabled: false,
  error: () => undefined,
  trace: () => undefined,
  newScope: () => NOOP_LOGGER,
});

export type MeshNode = Libp2p<{
  /**
   * Returns the listen multiaddrs with wildcards resolved, e.g. `/ip4/10.0.0.1/tcp/9444`. `getMultiaddrs` omits public
   * addresses until peers confirm them, which never happens here.
   */
  readonly listening: () => readonly string[];
}>;

/**
 * Creates the libp2p node without starting it. Overrides the defaults that would close, limit or delay long-lived
 * streams from few addresses: only the membership protocol decides whether a peer is alive.
 */
export async function createLibp2pNode(options: {
  readonly identity: MeshIdentity;
  /** Multiaddrs to listen on. */
  readonly listen: readonly string[];
  readonly handshakesMax: number;
  readonly isMember: (peer: string) => boolean;
  /** Called once an inbound peer is authenticated; true rejects the connection. For `source`, see `rateLimitKeyOf`. */
  readonly refuses: (peer: string, source: string) => boolean;
}): Promise<MeshNode> {
  const handshakes = new HandshakeLimiter(options.handshakesMax);
  const peers = new WeakMap<MultiaddrConnection, string>();
  return createLibp2p({
    start: false,
    logger: { forComponent: () => NOOP_LOGGER },
    privateKey: options.identity.privateKey,
    addresses: { listen: [...options.listen] },
    services: {
      listening:
        ({ transportManager }) =>
        () => {
          const hidden = workloadDeviceAddresses();
          return transportManager
            .getAddrs()
            .map(String)
            .filter((one) => !hidden.has(one.split("/")[2] ?? ""));
        },
    },
    transports: [tcp({ inboundSocketInactivityTimeout: DAY_MS, outboundSocketInactivityTimeout: DAY_MS })],
    connectionEncrypters: [
      (components: NoiseComponents) => withCoalescedWrites(noise({ crypto: meshCrypto })(components)),
    ],
    streamMuxers: [
      yamux({
        maxInboundStreams: STREAMS_MAX,
        maxOutboundStreams: STREAMS_MAX,
        streamOptions: { inactivityTimeout: DAY_MS },
        // Links send their own heartbeats, only when idle. Yamux keep-alive would ping from both ends.
        enableKeepAlive: false,
      }),
    ],
    connectionMonitor: { enabled: false },
    connectionManager: {
      maxConnections: CONNECTIONS_MAX,
      // No connection rate limit: a whole site may dial from one address at once (NAT, or after a power cut).
      inboundConnectionThreshold: Number.POSITIVE_INFINITY,
      // `HandshakeLimiter` limits pending connections per address instead.
      maxIncomingPendingConnections: Number.POSITIVE_INFINITY,
      maxParallelDials: 128,
      maxDialQueueLength: CONNECTIONS_MAX,
      addressDialTimeout: HANDSHAKE_MS_MAX,
      inboundUpgradeTimeout: HANDSHAKE_MS_MAX,
      inboundStreamProtocolNegotiationTimeout: HANDSHAKE_MS_MAX,
      outboundStreamProtocolNegotiationTimeout: HANDSHAKE_MS_MAX,
      // The mesh redials members indefinitely itself; libp2p's retries eventually stop.
      reconnectRetries: 0,
      // Keep the caller's order of dial addresses.
      addressSorter: () => 0,
    },
    connectionGater: {
      denyDialMultiaddr: () => false,
      denyInboundConnection: (connection) => {
        limitNonMemberTraffic(connection, () => options.isMember(peers.get(connection) ?? ""));
        return !handshakes.begin(connection);
      },
      denyInboundEncryptedConnection: (peer, connection) =>
        options.refuses(peer.toString(), sourceOfConnection(connection)),
      denyInboundUpgradedConnection: (peer, connection) => {
        peers.set(connection, peer.toString());
        handshakes.end(connection);
        return false;
      },
    },
  });
}
