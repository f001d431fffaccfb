import type { MemberId } from "#shared/lib/ids.ts";

import type { Rumour } from "./messages.ts";

/**
 * Retransmissions of a gossip update per factor of ten in cluster size. Source: memberlist `RetransmitMult` on a LAN.
 */
const REPEATS_FACTOR = 4;

/** Returns how often each agent retransmits an update so that it reaches all members with high probability. */
export function repeatsMax(members: number): number {
  return REPEATS_FACTOR * Math.ceil(Math.log10(members + 1));
}

interface Waiting {
  readonly key: string;
  readonly rumour: Rumour;
  told: number;
}

/**
 * Queue of gossip updates, least transmitted first. A newer update about a member replaces older ones, except that
 * suspicions from different members coexist because each counts.
 */
export class Rumours {
  /** Updates grouped by transmit count, so the cost of taking some does not depend on the queue length. */
  readonly #levels: Map<string, Waiting>[] = [];
  readonly #about = new Map<MemberId, Waiting[]>();

  /** Whether any updates are queued. */
  get waiting(): boolean {
    return this.#about.size > 0;
  }

  add(rumour: Rumour): void {
    const key = keyOf(rumour);
    const others = this.#about.get(rumour.peer) ?? [];
    const kept = others.filter((other) => other.key !== key && standBeside(rumour, other.rumour));
    for (const other of others) if (!kept.includes(other)) this.#levels[other.told]?.delete(other.key);
    const waiting = { key, rumour, told: 0 };
    this.#about.set(rumour.peer, [...kept, waiting]);
    this.#level(0).set(key, waiting);
  }

  /** Drops all queued updates about this member. */
  forget(peer: MemberId): void {
    for (const { key, told } of this.#about.get(peer) ?? []) this.#levels[told]?.delete(key);
    this.#about.delete(peer);
  }

  /** Returns up to `count` updates for one message, dropping those that reach the retransmit limit. */
  take(count: number, members: number): readonly Rumour[] {
    const chosen: Waiting[] = [];
    for (const level of this.#levels) {
      for (const waiting of level.values()) {
        if (chosen.length >= count) break;
        chosen.push(waiting);
      }
    }
    const limit = repeatsMax(members);
    for (const waiting of chosen) {
      this.#levels[waiting.told]?.delete(waiting.key);
      waiting.told += 1;
      if (waiting.told < limit) this.#level(waiting.told).set(waiting.key, waiting);
      else this.#drop(waiting);
    }
    return chosen.map(({ rumour }) => rumour);
  }

  #drop(waiting: Waiting): void {
    const { peer } = waiting.rumour;
    const rest = (this.#about.get(peer) ?? []).filter((other) => other !== waiting);
    if (rest.length > 0) this.#about.set(peer, rest);
    else this.#about.delete(peer);
  }

  #level(told: number): Map<string, Waiting> {
    return (this.#levels[told] ??= new Map<string, Waiting>());
  }
}

/** Two updates about a member coexist only if both are suspicions of the same incarnation. */
function standBeside(rumour: Rumour, other: Rumour): boolean {
  return (
    rumour.status === "suspect" && other.status === "suspect" && other.incarnation === rumour.incarnation
  );
}

function keyOf(rumour: Rumour): string {
  return rumour.status === "suspect" ? `${rumour.peer} ${rumour.by}` : rumour.peer;
}
