import type { MemberId } from "#shared/lib/ids.ts";

import { bucketOf } from "./table-bucket-hashes.ts";
import { AntiEntropyTrigger } from "./anti-entropy-trigger.ts";
import { outranks } from "./status-precedence.ts";
import type { GossipUpdate, SwimBody } from "./swim-messages.ts";
import type { MemberTable } from "./member-table.ts";

interface ExchangeHost {
  readonly self: MemberId;
  send(to: MemberId, body: SwimBody): void;
  own(): GossipUpdate;
  /** Merges an entry from a peer's member table. */
  apply(update: GossipUpdate): void;
}

/**
 * Syncs two member tables at a cost proportional to their difference. On a hash mismatch one side sends its bucket
 * hashes, the peer sends its entries in the differing buckets, and the first side returns its newer entries. Replaces
 * memberlist's periodic full "push-pull", whose cost grows with the cluster even when idle.
 */
export class TableExchange {
  readonly #host: ExchangeHost;
  readonly #table: MemberTable;
  readonly #trigger = new AntiEntropyTrigger();

  constructor(host: ExchangeHost, table: MemberTable) {
    this.#host = host;
    this.#table = table;
  }

  onFingerprint(from: MemberId, fingerprint: number, nowMs: number): void {
    const same = fingerprint === this.#table.hashes.whole;
    if (this.#trigger.onComparison(same, nowMs)) this.#compare(from);
  }

  onPeerReturned(peer: MemberId, nowMs: number): void {
    if (this.#trigger.onPeerReturned(nowMs)) this.#compare(peer);
  }

  /** Responds to a peer's bucket hashes with the local entries of the buckets that differ. */
  onCompare(from: MemberId, theirs: readonly number[]): void {
    const buckets = this.#table.hashes.differing(theirs);
    if (buckets.length > 0)
      this.#host.send(from, { type: "sync", buckets, members: this.#entriesIn(buckets) });
  }

  /** Merges a peer's member entries and replies with newer local ones. Empty `buckets` marks the final reply. */
  onSync(from: MemberId, buckets: readonly number[], theirs: readonly GossipUpdate[]): void {
    for (const update of theirs) this.#host.apply(update);
    if (buckets.length === 0) return;
    const received = new Map(theirs.map((update) => [update.peer, update]));
    const members = this.#entriesIn(buckets).filter((entry) => {
      const other = received.get(entry.peer);
      return other === undefined || outranks(entry, other);
    });
    if (members.length > 0) this.#host.send(from, { type: "sync", buckets: [], members });
  }

  #compare(peer: MemberId): void {
    this.#host.send(peer, { type: "compare", table: this.#table.hashes.buckets });
  }

  #entriesIn(buckets: readonly number[]): GossipUpdate[] {
    const members = this.#table.updatesIn(buckets);
    if (buckets.includes(bucketOf(this.#host.self))) members.push(this.#host.own());
    return members;
  }
}
