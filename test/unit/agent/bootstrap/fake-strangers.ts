import type { PeerAddresses, StrangerChannel, StrangerTransport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** Returned by an interceptor to close the channel instead of delivering the message. */
export const CUT = Symbol("cut");

/** A message in transit, which a test can inspect, modify or drop. */
export interface Said {
  readonly from: MemberId;
  readonly to: MemberId;
  /** Zero-based position of the message on its channel, counting both directions. */
  readonly count: number;
  readonly body: Wire;
}

type Handler = (channel: StrangerChannel) => Promise<void>;

/** In-process network for the join protocol. */
export class FakeStrangers {
  readonly handlers = new Map<MemberId, Handler>();
  /** Server-side join handlers that have not finished yet. */
  readonly busy = new Set<Promise<void>>();
  /** Returns the body to deliver for a sent message, or `DISCONNECT` to close both ends. */
  meddle: (said: Said) => Wire | typeof CUT = ({ body }) => body;

  /** Returns a peer's source address; by default each peer has its own. */
  sourceOf: (peer: MemberId) => string = (peer) => peer;

  transportOf(self: MemberId, listening: readonly string[]): StrangerTransport {
    return {
      openJoin: async ({ peer }, signal) => {
        if (signal.aborted) throw new AppError("peer_unreachable", { peer });
        return this.#open(self, peer);
      },
      onJoin: (handler) => void this.handlers.set(self, handler),
      listenAddrs: () => listening,
    };
  }

  /** Opens a channel and starts the receiving peer's handler. */
  #open(from: MemberId, to: MemberId): StrangerChannel {
    const handler = this.handlers.get(to);
    if (handler === undefined) throw new AppError("peer_unreachable", { peer: to });
    const line = new Line(
      from,
      to,
      (said) => this.meddle(said),
      (peer) => this.sourceOf(peer),
    );
    const asked = handler(line.endOf(to))
      .catch(() => undefined) // Handler errors do not propagate to the client.
      .finally(() => line.close());
    this.busy.add(asked);
    void asked.finally(() => this.busy.delete(asked));
    return line.endOf(from);
  }
}

/** Both ends of a channel, each with a queue of unread messages. */
class Line {
  readonly #ends: Record<MemberId, { readonly unread: Wire[]; wake: () => void }>;
  readonly #pair: readonly [MemberId, MemberId];
  readonly #meddle: (said: Said) => Wire | typeof CUT;
  readonly #sourceOf: (peer: MemberId) => string;
  #closed = false;
  #count = 0;

  constructor(
    a: MemberId,
    b: MemberId,
    meddle: (said: Said) => Wire | typeof CUT,
    sourceOf: (peer: MemberId) => string,
  ) {
    this.#sourceOf = sourceOf;
    this.#pair = [a, b];
    this.#meddle = meddle;
    this.#ends = { [a]: { unread: [], wake: () => undefined }, [b]: { unread: [], wake: () => undefined } };
  }

  endOf(self: MemberId): StrangerChannel {
    const remote = this.#pair[0] === self ? this.#pair[1] : this.#pair[0];
    return {
      remote,
      source: this.#sourceOf(remote),
      send: async (body) => this.#say(self, remote, body),
      receive: ({ timeoutMs, signal }) => {
        const late = AbortSignal.timeout(timeoutMs);
        return this.#hear(self, remote, signal === undefined ? late : AbortSignal.any([late, signal]));
      },
      [Symbol.asyncDispose]: async () => this.close(),
    };
  }

  close(): void {
    this.#closed = true;
    for (const end of Object.values(this.#ends)) end.wake();
  }

  #say(from: MemberId, to: MemberId, body: Wire): void {
    if (this.#closed) throw new AppError("peer_unreachable", { peer: to });
    const copy = JSON.parse(JSON.stringify(body)) as Wire;
    const arrives = this.#meddle({ from, to, count: this.#count, body: copy });
    this.#count += 1;
    if (arrives === CUT) {
      this.close();
      return;
    }
    this.#ends[to]?.unread.push(arrives);
    this.#ends[to]?.wake();
  }

  async #hear(self: MemberId, remote: MemberId, signal: AbortSignal): Promise<Wire> {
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
