import type { MemberId } from "#shared/lib/ids.ts";

import type { GossipUpdate } from "./swim-messages.ts";

/** Gossip retransmissions per factor of ten in cluster size (memberlist's `RetransmitMult` on a LAN). */
const REPEATS_FACTOR = 4;

/** Returns how often each agent retransmits an update so that it reaches all members with high probability. */
export function repeatsMax(members: number): number {
  return REPEATS_FACTOR * Math.ceil(Math.log10(members + 1));
}

interface QueuedUpdate {
  readonly key: string;
  readonly update: GossipUpdate;
  transmits: number;
}

/**
 * Queue of gossip updates, least transmitted first. A newer update about a member replaces older ones, except that
 * suspicions from different members coexist because each counts.
 */
export class GossipQueue {
  /** Gossip updates grouped by transmit count, so the cost of taking some is independent of the queue length. */
  readonly #levels: Map<string, QueuedUpdate>[] = [];
  readonly #byPeer = new Map<MemberId, QueuedUpdate[]>();

  get waiting(): boolean {
    return this.#byPeer.size > 0;
  }

  add(update: GossipUpdate): void {
    const key = keyOf(update);
    const others = this.#byPeer.get(update.peer) ?? [];
    const kept = others.filter((other) => other.key !== key && canCoexist(update, other.update));
    for (const other of others) if (!kept.includes(other)) this.#levels[other.transmits]?.delete(other.key);
    const queued = { key, update, transmits: 0 };
    this.#byPeer.set(update.peer, [...kept, queued]);
    this.#level(0).set(key, queued);
  }

  forget(peer: MemberId): void {
    for (const { key, transmits } of this.#byPeer.get(peer) ?? []) this.#levels[transmits]?.delete(key);
    this.#byPeer.delete(peer);
  }

  /** Returns up to `count` gossip updates for one message, dropping those that reach the retransmit limit. */
  take(count: number, members: number): readonly GossipUpdate[] {
    const chosen: QueuedUpdate[] = [];
    for (const level of this.#levels) {
      for (const queued of level.values()) {
        if (chosen.length >= count) break;
        chosen.push(queued);
      }
    }
    const limit = repeatsMax(members);
    for (const queued of chosen) {
      this.#levels[queued.transmits]?.delete(queued.key);
      queued.transmits += 1;
      if (queued.transmits < limit) this.#level(queued.transmits).set(queued.key, queued);
      else this.#drop(queued);
    }
    return chosen.map(({ update }) => update);
  }

  #drop(queued: QueuedUpdate): void {
    const { peer } = queued.update;
    const rest = (this.#byPeer.get(peer) ?? []).filter((other) => other !== queued);
    if (rest.length > 0) this.#byPeer.set(peer, rest);
    else this.#byPeer.delete(peer);
  }

  #level(transmits: number): Map<string, QueuedUpdate> {
    return (this.#levels[transmits] ??= new Map<string, QueuedUpdate>());
  }
}

function canCoexist(update: GossipUpdate, other: GossipUpdate): boolean {
  return (
    update.status === "suspect" && other.status === "suspect" && other.incarnation === update.incarnation
  );
}

function keyOf(update: GossipUpdate): string {
  return update.status === "suspect" ? `${update.peer} ${update.by}` : update.peer;
}
