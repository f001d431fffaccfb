import type { Connection, Stream } from "@libp2p/interface";

import { raceAbort, raceTimeout, startTimer } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { peerUnreachableError } from "./dial-errors.ts";
import type { Dialer } from "./dialer.ts";
import { HANDSHAKE_MS_MAX, STREAM_CHANNELS_MAX } from "./libp2p-node.ts";
import type { Link } from "./peer-link.ts";
import { StreamChannel } from "./stream-channel.ts";
import { STREAM_PROTOCOLS } from "./wire-protocol.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";

/** Asks a member to open a channel on which it sends. */
export const DIAL_BACK_METHOD = "mesh.dial-back";
/** An unused channel stays open this long, for the next file of a backup or chunk of an upload. */
const IDLE_MS = 5000;

type Role = keyof typeof STREAM_PROTOCOLS;

export interface ChannelPoolDeps {
  readonly clock: Clock;
  readonly dial: Dialer["dial"];
  /** Returns the link to a member, which it opens if needed. */
  readonly linkTo: (peer: MemberId) => Promise<Link | null>;
}

/** Opens and reuses stream channels. They are dialed in the same direction as the link, which any firewall permits. */
export class ChannelPool {
  readonly #deps: ChannelPoolDeps;
  readonly #serve: (channel: StreamChannel) => void;
  readonly #open = new Set<StreamChannel>();
  /** Unused channels for reading, with the timers that close them. */
  readonly #idle = new Map<StreamChannel, Disposable>();
  readonly #waiting = new Map<(channel: StreamChannel) => void, MemberId>();

  /** `serve` takes each new channel on which this agent sends. */
  constructor(deps: ChannelPoolDeps, serve: (channel: StreamChannel) => void) {
    this.#deps = deps;
    this.#serve = serve;
  }

  /** Returns a channel for reading from a member. */
  async acquire(peer: MemberId, signal: AbortSignal): Promise<StreamChannel> {
    const idle = this.#idle.keys().find((channel) => channel.peer === peer);
    if (idle !== undefined) {
      this.#removeIdle(idle);
      return idle;
    }
    const link = await this.#linkTo(peer, signal);
    if (link.dialed) return this.dial(addressOf(link), "reader", signal);
    const { promise, resolve } = Promise.withResolvers<StreamChannel>();
    this.#waiting.set(resolve, peer);
    try {
      const request = link.request("control", DIAL_BACK_METHOD, null, { timeoutMs: HANDSHAKE_MS_MAX });
      const onTimeout = (): never => {
        throw new AppError("peer_timeout", { peer });
      };
      const arrival = Promise.race([promise, request.then(() => promise)]);
      return await raceTimeout(this.#deps.clock, HANDSHAKE_MS_MAX, arrival, onTimeout, signal);
    } catch (error) {
      void promise.then((channel) => this.release(channel));
      throw error;
    } finally {
      this.#waiting.delete(resolve);
    }
  }

  release(channel: StreamChannel): void {
    if (channel.closed.aborted) return;
    const [resolve] = this.#waiting.entries().find(([, peer]) => peer === channel.peer) ?? [];
    if (resolve === undefined) {
      this.#idle.set(
        channel,
        startTimer(this.#deps.clock, IDLE_MS, () => channel.close()),
      );
    } else {
      this.#waiting.delete(resolve);
      resolve(channel);
    }
  }

  async dialBack(peer: MemberId, signal: AbortSignal): Promise<void> {
    await this.dial(addressOf(await this.#linkTo(peer, signal)), "sender", signal);
  }

  /** Takes a channel that a peer has dialed in the given role. */
  accept(role: Role, connection: Connection, stream: Stream): void {
    const channel = this.#track(connection, stream);
    if (role === "reader") this.#serve(channel);
    else this.release(channel);
  }

  closeAllOf(peer: MemberId): void {
    for (const channel of this.#open) if (channel.peer === peer) channel.close();
  }

  async #linkTo(peer: MemberId, signal: AbortSignal): Promise<Link> {
    const link = await raceAbort(this.#deps.linkTo(peer), signal);
    if (link === null) throw new AppError("peer_unreachable", { peer });
    return link;
  }

  async dial({ peer, meshAddrs }: PeerAddresses, role: Role, signal: AbortSignal): Promise<StreamChannel> {
    let connection: Connection | undefined;
    try {
      connection = await this.#deps.dial(peer, meshAddrs, signal);
      const deadline = AbortSignal.any([signal, AbortSignal.timeout(HANDSHAKE_MS_MAX)]);
      const stream = await connection.newStream(STREAM_PROTOCOLS[role], { signal: deadline });
      const channel = this.#track(connection, stream);
      // The reader's first message may be buffered already, and libp2p delivers it in the next microtask.
      if (role === "sender") this.#serve(channel);
      return channel;
    } catch (error) {
      connection?.abort(new Error("no stream channel"));
      throw peerUnreachableError(peer, error);
    }
  }

  #track(connection: Connection, stream: Stream): StreamChannel {
    const channel = new StreamChannel(this.#deps.clock, connection, stream);
    this.#open.add(channel);
    channel.closed.addEventListener("abort", () => {
      this.#open.delete(channel);
      this.#removeIdle(channel);
    });
    if (this.#open.size > STREAM_CHANNELS_MAX) channel.close(new Error("too many stream channels"));
    return channel;
  }

  #removeIdle(channel: StreamChannel): void {
    this.#idle.get(channel)?.[Symbol.dispose]();
    this.#idle.delete(channel);
  }
}

function addressOf({ peer, remoteAddr }: Link): PeerAddresses {
  return { peer, meshAddrs: [remoteAddr.replace(/\/p2p\/.*/, "")] };
}
