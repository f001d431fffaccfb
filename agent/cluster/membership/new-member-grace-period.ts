import type { MemberId } from "#shared/lib/ids.ts";

/** Grace period for a member's links to come up: a base time, an addition per local link, and a cap. */
const LINKS_MS = 5000;
const LINKS_MS_EACH = 250;
const LINKS_MS_MAX = 30_000;

/**
 * Temporarily exempts new or returning members from suspicion until first contact. When many join at once, links and
 * registry transfers are slow, and healthy members would otherwise be declared dead.
 */
export class NewMemberGrace {
  /** Monotonic time since which each new or returning peer has been exempt from suspicion. */
  readonly #sinceMs = new Map<MemberId, number>();

  /** Starts the grace period for a peer that is reported or presumed alive but has no link yet. */
  startGrace(peer: MemberId, nowMs: number): void {
    this.#sinceMs.set(peer, nowMs);
  }

  /** Ends a peer's exemption from suspicion: it sent a message, or is linked and was seen by other members. */
  endGrace(peer: MemberId): void {
    this.#sinceMs.delete(peer);
  }

  has(peer: MemberId, given: { readonly nowMs: number; readonly links: number }): boolean {
    const sinceMs = this.#sinceMs.get(peer);
    if (sinceMs === undefined) return false;
    const waitMs = Math.min(LINKS_MS_MAX, LINKS_MS + LINKS_MS_EACH * given.links);
    if (given.nowMs - sinceMs < waitMs) return true;
    this.#sinceMs.delete(peer);
    return false;
  }

  retainOnly(peers: ReadonlySet<MemberId>): void {
    for (const peer of this.#sinceMs.keys()) if (!peers.has(peer)) this.#sinceMs.delete(peer);
  }
}
