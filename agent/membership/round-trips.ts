import type { MemberId } from "#shared/lib/ids.ts";

/** Samples per median; enough to discard a few outliers caused by queuing. */
const SAMPLES = 8;

interface Sample {
  readonly rttMs: number;
  /** Offset of the peer's clock from the local monotonic clock, so it stays valid when the local wall clock is set. */
  readonly aheadMs: number;
}

export interface RoundTrip {
  readonly rttMs: number;
  readonly offsetMs: number;
  /** Number of samples behind the medians. */
  readonly samples: number;
}

interface Question {
  readonly seq: number;
  readonly monotonicMs: number;
}

/**
 * Estimates each peer's round-trip time and clock offset from pings and acks (four timestamps, RFC 5905, section 8).
 */
export class RoundTrips {
  /** The latest ping to each peer. Acks of older pings are less accurate and are ignored. */
  readonly #asked = new Map<MemberId, Question>();
  readonly #samples = new Map<MemberId, Sample[]>();

  /**
   * Records a sent ping. A resend keeps the original time: streams are ordered, so the first ack is for the first ping.
   */
  asked(peer: MemberId, question: Question): void {
    if (this.#asked.get(peer)?.seq !== question.seq) this.#asked.set(peer, question);
  }

  /** Records an ack and returns whether it was usable. `peerReceivedMs` and `peerSentMs` use the peer's wall clock. */
  answered(
    peer: MemberId,
    answer: Question & { readonly peerReceivedMs: number; readonly peerSentMs: number },
  ): boolean {
    const question = this.#asked.get(peer);
    if (question?.seq !== answer.seq) return false;
    this.#asked.delete(peer);
    const away = answer.monotonicMs - question.monotonicMs;
    const sample = {
      rttMs: Math.max(0, away - Math.max(0, answer.peerSentMs - answer.peerReceivedMs)),
      aheadMs: (answer.peerReceivedMs - question.monotonicMs + (answer.peerSentMs - answer.monotonicMs)) / 2,
    };
    this.#samples.set(peer, [...(this.#samples.get(peer) ?? []), sample].slice(-SAMPLES));
    return true;
  }

  /**
   * Returns the peer's estimates, or null before its first ack. A positive offset means that the peer's clock is ahead.
   */
  of(peer: MemberId, now: { readonly monotonicMs: number; readonly wallMs: number }): RoundTrip | null {
    const samples = this.#samples.get(peer);
    if (samples === undefined) return null;
    return {
      rttMs: median(samples.map(({ rttMs }) => rttMs)),
      offsetMs: median(samples.map(({ aheadMs }) => aheadMs)) - (now.wallMs - now.monotonicMs),
      samples: samples.length,
    };
  }

  /** Discards a peer's samples; after a reconnect its clock or network route may have changed. */
  forget(peer: MemberId): void {
    this.#asked.delete(peer);
    this.#samples.delete(peer);
  }

  keep(peers: ReadonlySet<MemberId>): void {
    for (const map of [this.#asked, this.#samples]) {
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
