import type { PeerAddresses, NonMemberChannel, JoinTransport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";

/** Returned by an interceptor to close the channel instead of delivering the message. */
export const DISCONNECT = Symbol("cut");

/** A message in transit, which a test can inspect, modify or drop. */
export interface InterceptedMessage {
  readonly from: MemberId;
  readonly to: MemberId;
  /** Zero-based position of the message on its channel, counting both directions. */
  readonly count: number;
  readonly body: Wire;
}

type Handler = (channel: NonMemberChannel) => Promise<void>;

/** In-process network for the join protocol. */
export class FakeJoinNetwork {
  readonly streams = new FakeStreams();
  readonly handlers = new Map<MemberId, Handler>();
  /** Server-side join handlers that have not finished yet. */
  readonly runningHandlers = new Set<Promise<void>>();
  /** Returns the body to deliver for a sent message, or `DISCONNECT` to close both ends. */
  intercept: (message: InterceptedMessage) => Wire | typeof DISCONNECT = ({ body }) => body;

  /** Returns a peer's source address; by default each peer has its own. */
  sourceOf: (peer: MemberId) => string = (peer) => peer;

  transportOf(self: MemberId, listening: readonly string[]): JoinTransport {
    return {
      streams: this.streams,
      openJoin: async ({ peer }, signal) => {
        if (signal.aborted) throw new AppError("peer_unreachable", { peer });
        return this.#open(self, peer);
      },
      onJoin: (handler) => void this.handlers.set(self, handler),
      listenAddrs: () => listening,
    };
  }

  /** Opens a channel and starts the receiving peer's handler. */
  #open(from: MemberId, to: MemberId): NonMemberChannel {
    const handler = this.handlers.get(to);
    if (handler === undefined) throw new AppError("peer_unreachable", { peer: to });
    const pair = new ChannelPair(
      from,
      to,
      (message) => this.intercept(message),
      (peer) => this.sourceOf(peer),
    );
    const handling = handler(pair.endOf(to))
      .catch(() => undefined) // Handler errors do not propagate to the client.
      .finally(() => pair.close());
    this.runningHandlers.add(handling);
    void handling.finally(() => this.runningHandlers.delete(handling));
    return pair.endOf(from);
  }
}

/** Both ends of a channel, each with a queue of unread messages. */
class ChannelPair {
  readonly #ends: Record<MemberId, { readonly unread: Wire[]; wake: () => void }>;
  readonly #pair: readonly [MemberId, MemberId];
  readonly #intercept: (message: InterceptedMessage) => Wire | typeof DISCONNECT;
  readonly #sourceOf: (peer: MemberId) => string;
  #closed = false;
  #count = 0;

  constructor(
    a: MemberId,
    b: MemberId,
    intercept: (message: InterceptedMessage) => Wire | typeof DISCONNECT,
    sourceOf: (peer: MemberId) => string,
  ) {
    this.#sourceOf = sourceOf;
    this.#pair = [a, b];
    this.#intercept = intercept;
    this.#ends = { [a]: { unread: [], wake: () => undefined }, [b]: { unread: [], wake: () => undefined } };
  }

  endOf(self: MemberId): NonMemberChannel {
    const remote = this.#pair[0] === self ? this.#pair[1] : this.#pair[0];
    return {
      remote,
      source: this.#sourceOf(remote),
      send: async (body) => this.#send(self, remote, body),
      receive: ({ timeoutMs, signal }) => {
        const timeout = AbortSignal.timeout(timeoutMs);
        return this.#receive(
          self,
          remote,
          signal === undefined ? timeout : AbortSignal.any([timeout, signal]),
        );
      },
      [Symbol.asyncDispose]: async () => this.close(),
    };
  }

  close(): void {
    this.#closed = true;
    for (const end of Object.values(this.#ends)) end.wake();
  }

  #send(from: MemberId, to: MemberId, body: Wire): void {
    if (this.#closed) throw new AppError("peer_unreachable", { peer: to });
    const copy = JSON.parse(JSON.stringify(body)) as Wire;
    const delivered = this.#intercept({ from, to, count: this.#count, body: copy });
    this.#count += 1;
    if (delivered === DISCONNECT) {
      this.close();
      return;
    }
    this.#ends[to]?.unread.push(delivered);
    this.#ends[to]?.wake();
  }

  async #receive(self: MemberId, remote: MemberId, signal: AbortSignal): Promise<Wire> {
    const end = this.#ends[self];
    for (;;) {
      const next = end?.unread.shift();
      if (next !== undefined) return next;
      if (this.#closed || end === undefined) throw new AppError("peer_unreachable", { peer: remote });
      if (signal.aborted) throw new AppError("peer_timeout", { peer: remote });
      await new Promise<void>((resolve) => {
        end.wake = resolve;
        signal.addEventListener("abort", () => resolve(), { once: true });
      });
    }
  }
}

/** Returns a peer's mesh addresses as its API would report them. */
export function addressesOf(peer: MemberId): PeerAddresses {
  return { peer, meshAddrs: [`/dns4/${peer}/tcp/9444`] };
}
