import type { SimNet } from "./network.ts";
import type { SimTransport } from "./transport.ts";
import type { NonMemberChannel, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { JOIN_EXCHANGE_MS_MAX } from "#shared/lib/limits.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";

/** Interval at which each end of a join channel checks whether its peer is alive. */
const WATCH_MS = 250;

type Handler = (channel: NonMemberChannel) => Promise<void>;

/** One end of a join channel. */
interface End {
  readonly transport: SimTransport;
  readonly unread: Wire[];
  /** Whether this end has seen the channel close. */
  closed: boolean;
  wake: () => void;
}

/**
 * Simulated join channels between processes not yet in the same cluster. Delivery is ordered until a channel breaks.
 */
export class SimJoinChannels {
  readonly streams = new FakeStreams();
  readonly #net: SimNet;
  readonly #handlers = new Map<SimTransport, Handler>();

  constructor(deps: { readonly net: SimNet }) {
    this.#net = deps.net;
  }

  listen(transport: SimTransport, handler: Handler): void {
    this.#handlers.set(transport, handler);
  }

  open(from: SimTransport, peer: MemberId, signal: AbortSignal): Promise<NonMemberChannel> {
    return new Promise((resolve, reject) => {
      const unreachable = (): void => reject(new AppError("peer_unreachable", { peer }));
      signal.addEventListener("abort", unreachable, { once: true });
      if (from.life.dies("join")) return;
      const there = this.#net.sampleLatencyMs(from.self, peer);
      const back = this.#net.sampleLatencyMs(peer, from.self);
      from.life.after((there ?? 500) + (back ?? 500), () => {
        const to = this.#net.node(peer);
        const handler = to === null ? undefined : this.#handlers.get(to);
        if (to === null || handler === undefined || there === null || back === null) {
          unreachable();
          return;
        }
        const session = new JoinSession(this.#net, from, to);
        resolve(session.channel(0));
        session.watch();
        to.life.enter(() => session.serve(handler));
      });
    });
  }
}

class JoinSession {
  readonly #net: SimNet;
  readonly #ends: readonly [End, End];
  #cut = false;

  constructor(net: SimNet, joiner: SimTransport, sponsor: SimTransport) {
    this.#net = net;
    const end = (transport: SimTransport): End => ({
      transport,
      unread: [],
      closed: false,
      wake: () => undefined,
    });
    this.#ends = [end(joiner), end(sponsor)];
  }

  serve(handler: Handler): void {
    const { life } = this.#ends[1].transport;
    life.after(JOIN_EXCHANGE_MS_MAX, () => this.#close(1));
    void handler(this.channel(1))
      .catch(() => undefined) // A handler error only closes the channel and is not passed to the peer.
      .finally(() => this.#close(1));
  }

  /** Polls for the exit of either process, which its peer detects with some probability. */
  watch(): void {
    for (const [side, own] of this.#ends.entries()) {
      const other = this.#ends[1 - side] as End;
      const poll = (): void => {
        if (own.closed) return;
        if (other.transport.life.alive || !this.#net.detectsExit()) own.transport.life.after(WATCH_MS, poll);
        else this.#end(own);
      };
      own.transport.life.after(WATCH_MS, poll);
    }
  }

  #end(side: End): void {
    side.closed = true;
    const { wake } = side;
    side.wake = () => undefined;
    wake();
  }

  channel(side: 0 | 1): NonMemberChannel {
    const own = this.#ends[side];
    const other = this.#ends[1 - side] as End;
    const { self, life } = own.transport;
    const remote = other.transport.self;
    return {
      remote,
      source: remote,
      send: (body) =>
        new Promise((resolve, reject) => {
          if (life.dies("join")) return;
          if (own.closed) {
            reject(new AppError("peer_unreachable", { peer: remote }));
            return;
          }
          this.#deliver(side, (there) => there.unread.push(JSON.parse(JSON.stringify(body)) as Wire));
          life.after(1, () => resolve());
        }),
      receive: ({ timeoutMs, signal }) =>
        new Promise((resolve, reject) => {
          const stop = (): void => reject(new AppError("peer_timeout", { peer: remote }));
          const poll = (): void => {
            if (life.dies("join")) return;
            const next = own.unread.shift();
            if (next !== undefined) {
              this.#net.onArrival(remote, self, "join", JSON.stringify(next));
              resolve(next);
            } else if (own.closed) reject(new AppError("peer_unreachable", { peer: remote }));
            else own.wake = poll;
          };
          signal?.addEventListener("abort", stop, { once: true });
          life.after(timeoutMs, stop);
          poll();
        }),
      [Symbol.asyncDispose]: () => {
        this.#close(side);
        return Promise.resolve();
      },
    };
  }

  #close(side: 0 | 1): void {
    const own = this.#ends[side];
    if (own.closed) return;
    this.#end(own);
    this.#deliver(side, (there) => {
      there.closed = true;
    });
  }

  /** Applies `act` to the other end after a network delay. Once a message is lost, all later ones are lost too. */
  #deliver(side: 0 | 1, act: (there: End) => void): void {
    const here = this.#ends[side];
    const there = this.#ends[1 - side] as End;
    const ms = this.#cut ? null : this.#net.sampleLatencyMs(here.transport.self, there.transport.self);
    if (ms === null) {
      this.#cut = true;
      return;
    }
    there.transport.life.after(ms, () => {
      act(there);
      const { wake } = there;
      there.wake = () => undefined;
      wake();
    });
  }
}
