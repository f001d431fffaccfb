import type { MemberId } from "#shared/lib/ids.ts";

/** Round-trip samples per median; enough to discard a few outliers caused by queuing. */
const SAMPLES = 8;

interface Sample {
  readonly rttMs: number;
  /** Offset of the peer's clock from the local monotonic clock, so it stays valid when the local wall clock is set. */
  readonly aheadMs: number;
}

export interface RoundTrip {
  readonly rttMs: number;
  readonly offsetMs: number;
  readonly samples: number;
}

interface Ping {
  readonly seq: number;
  readonly monotonicMs: number;
}

/** Estimates each peer's round-trip time and clock offset from pings and acks (RFC 5905, section 8). */
export class RoundTrips {
  /** The latest ping to each peer. Acks of older pings are less accurate and are ignored. */
  readonly #pendingPings = new Map<MemberId, Ping>();
  /** Each peer's latest samples, and their medians, which are read far more often than they change. */
  readonly #samples = new Map<MemberId, Sample & { readonly all: readonly Sample[] }>();

  /** A resent ping keeps its original time: streams are ordered, so the first ack is for the first ping. */
  recordPing(peer: MemberId, ping: Ping): void {
    if (this.#pendingPings.get(peer)?.seq !== ping.seq) this.#pendingPings.set(peer, ping);
  }

  /** Records an ack and returns whether it was usable. `peerReceivedMs` and `peerSentMs` use the peer's wall clock. */
  recordAck(
    peer: MemberId,
    ack: Ping & { readonly peerReceivedMs: number; readonly peerSentMs: number },
  ): boolean {
    const ping = this.#pendingPings.get(peer);
    if (ping?.seq !== ack.seq) return false;
    this.#pendingPings.delete(peer);
    const elapsedMs = ack.monotonicMs - ping.monotonicMs;
    const sample = {
      rttMs: Math.max(0, elapsedMs - Math.max(0, ack.peerSentMs - ack.peerReceivedMs)),
      aheadMs: (ack.peerReceivedMs - ping.monotonicMs + (ack.peerSentMs - ack.monotonicMs)) / 2,
    };
    const all = [...(this.#samples.get(peer)?.all ?? []), sample].slice(-SAMPLES);
    this.#samples.set(peer, {
      all,
      rttMs: median(all.map((one) => one.rttMs)),
      aheadMs: median(all.map((one) => one.aheadMs)),
    });
    return true;
  }

  /** Returns a peer's round-trip time and clock offset (positive if it is ahead), or null before its first ack. */
  of(peer: MemberId, now: { readonly monotonicMs: number; readonly wallMs: number }): RoundTrip | null {
    const samples = this.#samples.get(peer);
    if (samples === undefined) return null;
    return {
      rttMs: samples.rttMs,
      offsetMs: samples.aheadMs - (now.wallMs - now.monotonicMs),
      samples: samples.all.length,
    };
  }

  /** Discards a peer's round-trip samples; after a reconnect its clock or network route may have changed. */
  forget(peer: MemberId): void {
    this.#pendingPings.delete(peer);
    this.#samples.delete(peer);
  }

  retainOnly(peers: ReadonlySet<MemberId>): void {
    for (const map of [this.#pendingPings, this.#samples]) {
      for (const peer of map.keys()) if (!peers.has(peer)) map.delete(peer);
    }
  }
}

function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = sorted.length >> 1;
  const upper = sorted[middle] ?? 0;
  return sorted.length % 2 === 1 ? upper : (upper + (sorted[middle - 1] ?? 0)) / 2;
}
