import type { MemberId } from "#shared/lib/ids.ts";

import { bucketOf } from "./bucket-hashes.ts";
import { Disagreement } from "./disagreement.ts";
import { outranks } from "./merge.ts";
import type { Rumour, SwimBody } from "./messages.ts";
import type { MemberTable } from "./table.ts";

interface ExchangeHost {
  readonly self: MemberId;
  send(to: MemberId, body: SwimBody): void;
  /** Returns this agent's own status as a gossip update. */
  own(): Rumour;
  /** Merges an entry from a peer's member table. */
  apply(rumour: Rumour): void;
}

/**
 * Syncs two member tables at a cost proportional to their difference. On a hash mismatch one side sends its bucket
 * hashes, the peer sends its entries in the differing buckets, and the first side returns its newer entries. Replaces
 * memberlist's periodic full "push-pull", whose cost grows with the cluster even when idle.
 */
export class TableExchange {
  readonly #host: ExchangeHost;
  readonly #table: MemberTable;
  readonly #disagreement = new Disagreement();

  constructor(host: ExchangeHost, table: MemberTable) {
    this.#host = host;
    this.#table = table;
  }

  /** Checks the member table hash carried by a peer's probe. */
  seen(from: MemberId, fingerprint: number, nowMs: number): void {
    const same = fingerprint === this.#table.hashes.whole;
    if (this.#disagreement.seen(same, nowMs)) this.#compare(from);
  }

  /** Considers a sync with a reconnected member, which may have many updates. */
  returned(peer: MemberId, nowMs: number): void {
    if (this.#disagreement.returned(nowMs)) this.#compare(peer);
  }

  /** Responds to a peer's bucket hashes with the local entries of the buckets that differ. */
  compared(from: MemberId, theirs: readonly number[]): void {
    const buckets = this.#table.hashes.differing(theirs);
    if (buckets.length > 0) this.#host.send(from, { type: "sync", buckets, members: this.#heldIn(buckets) });
  }

  /** Merges a peer's entries and replies with newer local ones. Empty `buckets` marks a reply, which ends the sync. */
  told(from: MemberId, buckets: readonly number[], theirs: readonly Rumour[]): void {
    for (const rumour of theirs) this.#host.apply(rumour);
    if (buckets.length === 0) return;
    const told = new Map(theirs.map((rumour) => [rumour.peer, rumour]));
    const members = this.#heldIn(buckets).filter((held) => {
      const other = told.get(held.peer);
      return other === undefined || outranks(held, other);
    });
    if (members.length > 0) this.#host.send(from, { type: "sync", buckets: [], members });
  }

  #compare(peer: MemberId): void {
    this.#host.send(peer, { type: "compare", table: this.#table.hashes.buckets });
  }

  #heldIn(buckets: readonly number[]): Rumour[] {
    const members = this.#table.rumoursIn(buckets);
    if (buckets.includes(bucketOf(this.#host.self))) members.push(this.#host.own());
    return members;
  }
}
